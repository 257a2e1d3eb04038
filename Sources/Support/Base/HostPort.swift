import NIOCore

/// A host name or address, and perhaps a port. An IPv6 address with a port is written `[::1]:7946`.
package struct HostPort: Sendable, Equatable {
    package var host: String
    package var port: Int?

    /// Describes the valid form.
    package static let valid =
        "a host with an optional port from 1 to 65535, such as gateway1, gateway1:7946 or [fd00::1]:7946"

    package init?(argument: String) {
        var host = Substring(argument)
        var portText: Substring?
        if host.first == "[" {
            guard let end = host.firstIndex(of: "]") else { return nil }
            let rest = host[host.index(after: end)...]
            host = host[host.index(after: host.startIndex)..<end]
            if !rest.isEmpty {
                guard rest.first == ":" else { return nil }
                portText = rest.dropFirst()
            }
        } else if host.count(where: { $0 == ":" }) == 1, let colon = host.firstIndex(of: ":") {
            portText = host[host.index(after: colon)...]
            host = host[..<colon]
        }
        guard HostName.isValid(host) else { return nil }
        self.host = String(host)
        if let portText {
            guard let number = UInt16(portText), number > 0 else { return nil }
            self.port = Int(number)
        }
    }

    /// The host and port in the form that settings use.
    package var text: String {
        guard let port else { return self.host }
        return self.host.contains(":") ? "[\(self.host)]:\(port)" : "\(self.host):\(port)"
    }
}

/// A host name, an IPv4 or an IPv6 address.
package enum HostName {
    package static func isValid(_ text: Substring) -> Bool {
        // With several colons it must be an IPv6 address, perhaps with a zone, or it is invalid.
        if text.contains(":") {
            return (try? SocketAddress(ipAddress: String(text.prefix { $0 != "%" }), port: 0)) != nil
        }
        return !text.isEmpty && !text.contains { $0.isWhitespace || ",;/[]@".contains($0) }
    }
}
