import DunlinAuth
package import NIOCore
import Support

/// The HTTP proxies whose `X-Forwarded-For` header is believed. It does no I/O.
///
/// Each proxy appends the address of its own peer to the header. Only the entries that trusted proxies have appended
/// are reliable, so the header is read from the right, up to the first address that is not a trusted proxy.
package struct TrustedProxies: Sendable {
    /// What a trusted proxy's header says about a client.
    package struct Client: Equatable, Sendable {
        /// The client's address, or that of the last trusted proxy if `isNamed` is false.
        package var address: SocketAddress
        /// False if the header ended, or had an invalid entry, before it named anything but trusted proxies.
        var isNamed: Bool
        /// Whether one of the trusted proxies has a public address.
        var isBehindPublicProxy: Bool
    }

    package static let header: String = "X-Forwarded-For"
    /// Valid values, for error messages. The text follows "expected".
    package static let valid: String = "an IP address or a network, such as 10.0.0.5, 10.0.0.0/24 or fd00::/64"

    private let ranges: [AddressRange]

    init(_ texts: [String]) throws(BrokerError) {
        self.ranges = try texts.map { text throws(BrokerError) in
            guard let range = AddressRange(text) else {
                throw .cannotUse(what: "trusted proxy '\(text)'", reason: "expected \(Self.valid)")
            }
            return range
        }
    }

    /// Finds the client of a request. Returns nil if `peer` is not a trusted proxy, and so is the client itself.
    ///
    /// - Parameter fields: the values of the request's `X-Forwarded-For` headers, in order.
    package func client(behind peer: SocketAddress?, fields: [String]) -> Client? {
        guard let peer, self.contains(peer) else { return nil }
        var client = Client(address: peer, isNamed: false, isBehindPublicProxy: false)
        let entries = fields.flatMap { $0.utf8.split(separator: UInt8(ascii: ","), omittingEmptySubsequences: false) }
        for entry in entries.reversed() {
            // Skipping an invalid or empty entry would reach entries that the client has written.
            guard let address = Self.address(in: Substring(entry)) else { break }
            if !AddressRule.isPrivate(client.address) { client.isBehindPublicProxy = true }
            client.address = address
            client.isNamed = !self.contains(address)
            if client.isNamed { break }
        }
        return client
    }

    /// A peer on a Unix socket is on this host, and counts as 127.0.0.1.
    private func contains(_ address: SocketAddress) -> Bool {
        let bytes: [UInt8] = address.withIPBytes { $0.isEmpty ? [127, 0, 0, 1] : Array($0) }
        return self.ranges.contains { $0.contains(bytes) }
    }

    /// Parses `IPV4`, `IPV4:PORT`, `IPV6`, `[IPV6]` or `[IPV6]:PORT`. The port defaults to 0.
    private static func address(in entry: Substring) -> SocketAddress? {
        let words = entry.split { $0 == " " || $0 == "\t" }
        guard words.count == 1, var host = words.first, !host.contains("/") else { return nil }
        var suffix: Substring = ""
        if host.first == "[", let end = host.firstIndex(of: "]") {
            (host, suffix) = (host[..<end].dropFirst(), host[end...].dropFirst())
        } else if let colon = host.firstIndex(of: ":"), colon == host.lastIndex(of: ":") {
            (host, suffix) = (host[..<colon], host[colon...])
        }
        let digits = suffix.dropFirst()
        guard suffix.isEmpty || (suffix.first == ":" && digits.allSatisfy(\.isNumber)),
            let port = suffix.isEmpty ? 0 : UInt16(digits), let range = AddressRange(String(host))
        else { return nil }
        // The canonical text of an IPv4-mapped address is IPv4. It always parses.
        return try? SocketAddress(ipAddress: range.description, port: Int(port))
    }
}
