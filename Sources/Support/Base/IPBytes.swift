package import NIOCore

extension SocketAddress {
    /// Calls a closure with the IP address in network order: 4 or 16 bytes, none for a Unix socket.
    package func withIPBytes<Result>(_ body: (UnsafeRawBufferPointer) throws -> Result) rethrows -> Result {
        // The offsets of the address in sockaddr_in and sockaddr_in6 are the same on all systems.
        let place =
            switch self {
            case .v4: 4..<8
            case .v6: 8..<24
            case .unixDomainSocket: 0..<0
            }
        return try self.withSockAddr { start, count in
            try body(UnsafeRawBufferPointer(rebasing: UnsafeRawBufferPointer(start: start, count: count)[place]))
        }
    }
}

extension UnsafeRawBufferPointer {
    /// These IP address bytes, reduced to the last 4 if they are an IPv4 address mapped into IPv6 (::ffff:0:0/96).
    package var unmappedIP: UnsafeRawBufferPointer {
        let isMapped = self.count == 16 && self[..<10].allSatisfy { $0 == 0 } && self[10] == 0xff && self[11] == 0xff
        return isMapped ? UnsafeRawBufferPointer(rebasing: self[12...]) : self
    }
}
