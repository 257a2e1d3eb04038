internal import NIOCore
internal import NIOPosix
import Support

#if canImport(Glibc)
internal import Glibc
#else
internal import Darwin
#endif

/// The two sockets of a node, on one port number.
struct GossipSockets {
    let streams: any Channel
    let datagrams: any Channel
    let port: Int

    /// How many free TCP ports are tried, as the same number may be taken on UDP.
    private static let attempts = 16

    /// Binds the TCP socket, and then binds the UDP socket to the same port number.
    ///
    /// - Parameters:
    ///   - address: The address to bind. Port 0 selects a port that is free for both TCP and UDP.
    ///   - prepare: Adds handlers to the channel that accepts streams.
    static func bind(
        _ address: NodeAddress,
        shell: NIOLoopBound<GossipShell>,
        loop: any EventLoop,
        prepare: @escaping @Sendable (any Channel) throws -> Void
    ) async throws -> GossipSockets {
        var attempt = 0
        while true {
            attempt += 1
            let streams = try await self.bindStreams(address, shell: shell, loop: loop, prepare: prepare)
            let port = streams.localAddress?.port ?? 0
            do {
                let datagrams = try await self.bindDatagrams(address, port: port, shell: shell, loop: loop).get()
                return GossipSockets(streams: streams, datagrams: datagrams, port: port)
            } catch {
                try await streams.close()
                guard address.port == 0, attempt < Self.attempts else {
                    throw self.describe(error, "udp", address, port: port)
                }
            }
        }
    }

    /// Opens both sockets for a moment.
    ///
    /// - Parameter isPortSkipped: Checks only whether the address is this host's.
    /// - Throws: the error that `bind` would throw.
    static func check(_ address: NodeAddress, isPortSkipped: Bool, loop: any EventLoop) async throws {
        let port = Int(address.port)
        let requested = isPortSkipped ? 0 : port
        do {
            try await ServerBootstrap(group: loop)
                .serverChannelOption(.socketOption(.so_reuseaddr), value: 1)
                .serverChannelOption(.autoRead, value: false)
                .bind(host: address.host, port: requested).get().close()
        } catch {
            throw self.describe(error, "tcp", address, port: port)
        }
        do {
            try await DatagramBootstrap(group: loop).bind(host: address.host, port: requested).get().close()
        } catch {
            throw self.describe(error, "udp", address, port: port)
        }
    }

    private static func bindStreams(
        _ address: NodeAddress,
        shell: NIOLoopBound<GossipShell>,
        loop: any EventLoop,
        prepare: @escaping @Sendable (any Channel) throws -> Void
    ) async throws -> any Channel {
        guard let target = address.socketAddress else { throw GossipError.invalidPort(Int(address.port)) }
        do {
            return try await ServerBootstrap(group: loop)
                .serverChannelOption(.backlog, value: 256)
                .serverChannelOption(.socketOption(.so_reuseaddr), value: 1)
                .serverChannelInitializer { channel in
                    channel.eventLoop.makeCompletedFuture { try prepare(channel) }
                }
                .childChannelInitializer { channel in
                    channel.eventLoop.makeCompletedFuture {
                        try channel.pipeline.syncOperations.addHandler(InboundStreamHandler(shell: shell.value))
                    }
                }
                .bind(to: target).get()
        } catch {
            throw self.describe(error, "tcp", address, port: Int(address.port))
        }
    }

    static func bindDatagrams(
        _ address: NodeAddress,
        port: Int,
        shell: NIOLoopBound<GossipShell>,
        loop: any EventLoop
    ) -> EventLoopFuture<any Channel> {
        DatagramBootstrap(group: loop)
            .channelOption(.recvAllocator, value: FixedSizeRecvByteBufferAllocator(capacity: 65_536))
            .channelOption(.socketOption(.so_rcvbuf), value: 2 << 20)
            .channelInitializer { channel in
                channel.eventLoop.makeCompletedFuture {
                    try channel.pipeline.syncOperations.addHandler(DatagramHandler(shell: shell.value))
                }
            }
            .bind(host: address.host, port: port)
    }

    private static func describe(
        _ error: any Error,
        _ transport: String,
        _ address: NodeAddress,
        port: Int
    ) -> GossipError {
        let endpoint = "\(address.host):\(port)"
        if let error = error as? IOError, error.errnoCode == EADDRINUSE {
            return .portInUse(transport: transport, address: endpoint)
        }
        let reason = (error as? IOError)?.plainReason ?? plainDescription(of: error)
        return .cannotBind(transport: transport, address: endpoint, reason: reason)
    }
}

extension IOError {
    /// The system's text for the error, without the name of the call that failed.
    var plainReason: String {
        self.errnoCode == EADDRNOTAVAIL
            ? "the address does not belong to this host" : String(cString: strerror(self.errnoCode))
    }
}
