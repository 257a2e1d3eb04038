import NIOCore
import NIOPosix
import Synchronization
import TestSupport

#if canImport(Glibc)
import Glibc
#else
import Darwin
#endif

/// A proxy between the initiator of a link and a node. It can reset all its connections at any moment, which loses the
/// bytes in flight. It records the bytes that it forwards.
final class PartitioningProxy: Sendable {
    private let target: SocketAddress
    private let connections = Mutex<[any Channel]>([])
    private let server = Mutex<(any Channel)?>(nil)
    private let isStopped = Atomic(false)
    private let relayed = Mutex<[UInt8]>([])
    private let group = MultiThreadedEventLoopGroup.singleton

    init(target: SocketAddress) {
        self.target = target
    }

    /// - Parameter port: the port to listen on, such as the previous one for a restart, or 0 for any.
    @discardableResult
    func start(port: Int = 0) async throws -> SocketAddress {
        self.isStopped.store(false, ordering: .sequentiallyConsistent)
        let bootstrap = ServerBootstrap(group: self.group)
            .serverChannelOption(.socketOption(.so_reuseaddr), value: 1)
            .childChannelInitializer { channel in
                self.connections.withLock { $0.append(channel) }
                // The listener closes on its own loop, and a disconnected node may reconnect before it has.
                guard !self.isStopped.load(ordering: .sequentiallyConsistent) else { return channel.close() }
                return ClientBootstrap(group: channel.eventLoop)
                    .connect(to: self.target)
                    .flatMapThrowing { far in
                        self.connections.withLock { $0.append(far) }
                        try channel.pipeline.syncOperations.addHandler(Relay(to: far, self))
                        try far.pipeline.syncOperations.addHandler(Relay(to: channel, self))
                    }
            }
        // Another test's connection may have the earlier port for a moment.
        let isBound = try await eventually {
            do {
                let channel = try await bootstrap.bind(host: "127.0.0.1", port: port).get()
                self.server.withLock { $0 = channel }
                return true
            } catch let error as IOError where error.errnoCode == EADDRINUSE {
                return false
            }
        }
        guard isBound, let address = self.server.withLock({ $0?.localAddress }) else {
            throw ChannelError.unknownLocalAddress
        }
        return address
    }

    /// Whether a text has passed in the clear, in either direction.
    func hasSeen(_ text: String) -> Bool {
        self.relayed.withLock { $0.contains(Array(text.utf8)) }
    }

    /// Whether a connection has been made since the last reset.
    var isConnected: Bool { self.connections.withLock { !$0.isEmpty } }

    /// How many bytes have gone through.
    var byteCount: Int { self.relayed.withLock { $0.count } }

    /// Resets every connection.
    func dropConnections() {
        let connections = self.connections.withLock { connections in
            defer { connections = [] }
            return connections
        }
        for channel in connections {
            // A linger time of zero turns the close into a reset.
            let reset = linger(l_onoff: 1, l_linger: 0)
            let set = (channel as? any SocketOptionProvider)?.setSoLinger(reset)
            if let set { set.whenComplete { _ in channel.close(promise: nil) } } else { channel.close(promise: nil) }
        }
    }

    func stop() {
        self.isStopped.store(true, ordering: .sequentiallyConsistent)
        self.server.withLock { $0 }?.close(promise: nil)
        self.dropConnections()
    }

    private final class Relay: ChannelInboundHandler {
        typealias InboundIn = ByteBuffer
        let far: any Channel
        let proxy: PartitioningProxy

        init(to far: any Channel, _ proxy: PartitioningProxy) {
            self.far = far
            self.proxy = proxy
        }

        func channelRead(context: ChannelHandlerContext, data: NIOAny) {
            let bytes = self.unwrapInboundIn(data)
            self.proxy.relayed.withLock { $0 += bytes.readableBytesView }
            self.far.writeAndFlush(bytes, promise: nil)
        }

        func channelInactive(context: ChannelHandlerContext) {
            self.far.close(promise: nil)
        }

        func errorCaught(context: ChannelHandlerContext, error: any Error) {
            context.close(promise: nil)
        }
    }
}
