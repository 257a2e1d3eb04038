package import NIOCore

/// Decides which remote addresses belong to a private network.
///
/// Without authentication, MQTT listeners serve only private addresses. Without a cluster key, gossip and links use
/// only private addresses. A new user can thus try the broker locally without exposing it to the Internet.
package enum AddressRule {
    /// Whether an address is private in the sense of `AddressScope`. A Unix socket is; an unknown address is not.
    package static func isPrivate(_ address: SocketAddress?) -> Bool {
        guard let address else { return false }
        if case .unixDomainSocket = address { return true }
        return address.withIPBytes { AddressScope($0).isPrivate }
    }
}

/// Where an IP address is valid.
package enum AddressScope: Sendable {
    /// 127.0.0.0/8 and ::1.
    case loopback
    /// Self-assigned: 169.254.0.0/16 and fe80::/10.
    case linkLocal
    /// Private networks (RFC 1918, RFC 4193), and those behind a carrier's NAT (RFC 6598).
    case site
    /// All other addresses.
    case other

    /// - Parameter address: 4 or 16 bytes in network order. An IPv4 address mapped into IPv6 is treated as IPv4.
    package init(_ address: UnsafeRawBufferPointer) {
        let bytes = address.unmappedIP
        switch bytes.count {
        case 4: self.init(ipv4: bytes[0], bytes[1])
        case 16: self.init(ipv6: bytes)
        default: self = .other
        }
    }

    private init(ipv4 first: UInt8, _ second: UInt8) {
        switch (first, second) {
        case (127, _): self = .loopback
        case (169, 254): self = .linkLocal
        case (10, _), (172, 16...31), (192, 168), (100, 64...127): self = .site
        default: self = .other
        }
    }

    private init(ipv6 bytes: UnsafeRawBufferPointer) {
        switch (bytes[0], bytes[1]) {
        case (0xfe, 0x80...0xbf): self = .linkLocal
        case (0xfc...0xfd, _): self = .site
        default: self = bytes[15] == 1 && bytes[..<15].allSatisfy { $0 == 0 } ? .loopback : .other
        }
    }

    /// Whether the address cannot belong to a host on the public Internet.
    package var isPrivate: Bool { self != .other }
}
