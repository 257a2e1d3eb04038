package import NIOCore

/// Selects clients by user name, address and failover cost. A client must match every pattern that is given.
package struct ClientSearch: Sendable {
    private let user: IdentifierPattern?
    private let address: IdentifierPattern?
    /// Matches the client identifier, the user name or the address.
    private let anyField: IdentifierPattern?
    let cost: FailoverExposure.Cost?
    /// The exact user names to select.
    private let users: Set<String>?

    /// Returns nil if there is nothing to search for.
    package init?(
        user: String?,
        address: String?,
        anyField: String?,
        cost: FailoverExposure.Cost? = nil,
        users: Set<String>? = nil
    ) {
        guard user != nil || address != nil || anyField != nil || cost != nil || users != nil else { return nil }
        (self.cost, self.users) = (cost, users)
        self.user = user.map { IdentifierPattern($0) }
        self.address = address.map { IdentifierPattern($0) }
        self.anyField = anyField.map { IdentifierPattern($0) }
    }

    /// Formats an address as the log does. An IPv4-mapped IPv6 address is shown as plain IPv4.
    package static func text(of address: SocketAddress?) -> String? {
        guard var host: String = address?.ipAddress, let port: Int = address?.port else { return nil }
        let mapped: String = "::ffff:"
        if host.hasPrefix(mapped), host.contains(".") { host.removeFirst(mapped.count) }
        return host.contains(":") ? "[\(host)]:\(port)" : "\(host):\(port)"
    }

    func matches(id: String, user: String?, address: SocketAddress?) -> Bool {
        if let users, user.map(users.contains) != true { return false }
        if self.user?.matches(text: user) == false { return false }
        if self.address?.matches(text: Self.text(of: address)) == false { return false }
        guard let pattern: IdentifierPattern = self.anyField else { return true }
        return pattern.matches(text: id) || pattern.matches(text: user) || pattern.matches(text: Self.text(of: address))
    }
}

extension IdentifierPattern {
    /// A missing text matches no pattern.
    func matches(text: String?) -> Bool {
        guard var text: String = text else { return false }
        // The pointer avoids a copy and does not outlive the closure.
        return text.withUTF8 { self.matches(UnsafeRawBufferPointer($0)) }
    }
}
