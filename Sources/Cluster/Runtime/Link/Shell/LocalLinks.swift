import NIOCore
import NIOPosix
import Synchronization

#if canImport(Glibc)
import Glibc
#else
import Darwin
#endif

/// Connects a node with the promoted replicas in its own process.
///
/// No other process can reach a socket pair, so these links need no credentials. A failover therefore does not depend
/// on keys, certificates, the date or a firewall.
final class LocalLinks: Sendable {
    private let hubs: Mutex<[String: NIOLoopBound<LinkHub>]> = Mutex([:])

    func add(_ hub: LinkHub) {
        let name: String = hub.configuration.name
        let bound = NIOLoopBound(hub, eventLoop: hub.loop)
        self.hubs.withLock { $0[name] = bound }
    }

    /// Makes the named hub unreachable through local links. Call it before the hub's event loop is shut down.
    func remove(_ name: String) {
        self.hubs.withLock { $0[name] = nil }
    }

    /// Returns nil if no hub in this process has the name, or if no file descriptors are left.
    func connect(to name: String, on loop: any EventLoop, handler: any ChannelHandler) -> EventLoopFuture<any Channel>?
    {
        let socket: CInt? = self.hubs.withLock { hubs in
            guard let hub: NIOLoopBound<LinkHub> = hubs[name], let (near, far) = Self.makeSocketPair() else {
                return nil
            }
            hub.eventLoop.execute {
                // A failure closes the socket, which the initiator notices.
                _ = Self.makeChannel(far, on: hub.eventLoop) { try hub.value.onAccepted($0, isLocal: true) }
            }
            return near
        }
        guard let socket else { return nil }
        let bound = NIOLoopBound(handler, eventLoop: loop)
        // As with TCP, the channel must not become active before the caller has returned.
        return loop.flatSubmit {
            Self.makeChannel(socket, on: loop) { try $0.pipeline.syncOperations.addHandler(bound.value) }
        }
    }

    private static func makeSocketPair() -> (CInt, CInt)? {
        #if canImport(Glibc)
        let type = CInt(SOCK_STREAM.rawValue)
        #else
        let type: CInt = SOCK_STREAM
        #endif
        var sockets: [CInt] = [-1, -1]
        guard socketpair(AF_UNIX, type, 0, &sockets) == 0 else { return nil }
        for socket in sockets { _ = fcntl(socket, F_SETFD, FD_CLOEXEC) }
        return (sockets[0], sockets[1])
    }

    private static func makeChannel(
        _ socket: CInt,
        on loop: any EventLoop,
        initialize: @escaping @Sendable (any Channel) throws -> Void
    ) -> EventLoopFuture<any Channel> {
        ClientBootstrap(group: loop)
            .channelOption(.writeBufferWaterMark, value: SocketTransport.waterMarks)
            .channelInitializer { channel in channel.eventLoop.makeCompletedFuture { try initialize(channel) } }
            .withConnectedSocket(socket)
    }
}
