internal import NIOCore
internal import Support

/// Where a member listens: an IP address in the form the wire has it, 4 or 16 bytes, and a port.
struct NodeAddress: Hashable, Sendable {
    /// 4 bytes of IPv4 or 16 of IPv6, in network order; IPv4 mapped into IPv6 is kept as IPv4.
    let bytes: [UInt8]
    let port: UInt16

    /// - Returns: nil unless the bytes are an address of either family.
    init?(bytes: [UInt8], port: UInt16) {
        switch bytes.count {
        case 4: self.bytes = bytes
        case 16: self.bytes = bytes.withUnsafeBytes { Array($0.unmappedIP) }
        default: return nil
        }
        self.port = port
    }

    init?(_ address: SocketAddress) {
        guard let port = address.port.flatMap(UInt16.init(exactly:)) else { return nil }
        self.init(bytes: address.withIPBytes { Array($0) }, port: port)
    }

    /// Parses an address literal. `Resolver` handles host names.
    init?(literal host: String, port: UInt16) {
        guard let address = try? SocketAddress(ipAddress: host, port: Int(port)) else { return nil }
        self.init(address)
    }

    var socketAddress: SocketAddress? {
        // This cannot fail: the initializer checks only that there are 4 or 16 bytes.
        try? SocketAddress(packedIPAddress: ByteBuffer(bytes: self.bytes), port: Int(self.port))
    }

    var isIPv4: Bool { self.bytes.count == 4 }

    /// Whether this is 0.0.0.0 or ::, at which no node can be reached.
    var isUnspecified: Bool { self.bytes.allSatisfy { $0 == 0 } }

    private var scope: AddressScope { self.bytes.withUnsafeBytes { AddressScope($0) } }

    var isLoopback: Bool { self.scope == .loopback }

    /// Whether the address is self-assigned, and so valid only on its own network.
    var isLinkLocal: Bool { self.scope == .linkLocal }

    /// Without a cluster key, a node communicates only with private addresses, since anyone could impersonate a member.
    var isPrivate: Bool { self.scope.isPrivate }

    /// 127.0.0.1 or ::1, without a port.
    static func loopback(ipv4: Bool) -> NodeAddress {
        NodeAddress(ipv4 ? [127, 0, 0, 1] : [UInt8](repeating: 0, count: 15) + [1])
    }

    private init(_ bytes: [UInt8]) {
        self.bytes = bytes
        self.port = 0
    }

    /// The address without the port.
    var host: String {
        self.isIPv4
            ? self.bytes.map { String($0) }.joined(separator: ".")
            : self.socketAddress?.ipAddress ?? ""
    }
}

extension NodeAddress: CustomStringConvertible {
    var description: String { self.isIPv4 ? "\(self.host):\(self.port)" : "[\(self.host)]:\(self.port)" }
}
