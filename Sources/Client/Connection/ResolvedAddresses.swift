package import NIOCore
import NIOPosix

/// The addresses of a host that have not been tried yet.
///
/// As a resolver, it lets NIO race TCP connections to them (RFC 8305).
package struct ResolvedAddresses: Resolver, Sendable {
    private var addresses: [SocketAddress]
    private let eventLoop: any EventLoop

    /// The result is empty for a Unix socket.
    package static func resolve(_ server: ServerAddress, on eventLoop: any EventLoop) async throws -> ResolvedAddresses
    {
        guard server.transport != .unixSocket else { return ResolvedAddresses(addresses: [], eventLoop: eventLoop) }
        let resolver: NIORandomizedDNSResolver = NIORandomizedDNSResolver(loop: eventLoop)
        // The AAAA query starts the lookup for both families.
        let ipv6: [SocketAddress] = try await resolver.initiateAAAAQuery(host: server.host, port: server.port).get()
        let ipv4: [SocketAddress] = try await resolver.initiateAQuery(host: server.host, port: server.port).get()
        return ResolvedAddresses(addresses: ipv6 + ipv4, eventLoop: eventLoop)
    }

    private init(addresses: [SocketAddress], eventLoop: any EventLoop) {
        self.addresses = addresses
        self.eventLoop = eventLoop
    }

    /// The same addresses, for connections on another event loop.
    package func moved(to eventLoop: any EventLoop) -> ResolvedAddresses {
        ResolvedAddresses(addresses: self.addresses, eventLoop: eventLoop)
    }

    /// - Returns: whether the address was removed and others remain.
    package mutating func remove(_ address: SocketAddress) -> Bool {
        guard self.addresses.contains(address) else { return false }
        self.addresses.removeAll { $0 == address }
        return !self.addresses.isEmpty
    }

    package func initiateAQuery(host: String, port: Int) -> EventLoopFuture<[SocketAddress]> {
        self.eventLoop.makeSucceededFuture(self.addresses.filter { $0.protocol == .inet })
    }

    package func initiateAAAAQuery(host: String, port: Int) -> EventLoopFuture<[SocketAddress]> {
        self.eventLoop.makeSucceededFuture(self.addresses.filter { $0.protocol == .inet6 })
    }

    /// Both queries complete immediately, so there is nothing to cancel.
    package func cancelQueries() {}
}
