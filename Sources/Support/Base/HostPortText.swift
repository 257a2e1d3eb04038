package import NIOCore

/// An address with its port.
package enum HostPortText {
    /// Puts brackets around an IPv6 address.
    package static func of(_ host: String, _ port: Int) -> String {
        host.contains(":") ? "[\(host)]:\(port)" : "\(host):\(port)"
    }

    /// Returns nil unless the address has an IP address and a port.
    package static func of(_ address: SocketAddress?) -> String? {
        guard let host = address?.ipAddress, let port = address?.port else { return nil }
        return Self.of(host, port)
    }
}
