import NIOCore
import NIOEmbedded
import NIOPosix
import Testing

@testable import LocalBroker

@Suite("Accepting connections")
struct AcceptorTests {
    private struct SetupFailure: Error {}

    /// Writes the first read back to the channel's descriptor, and closes.
    private final class Echo: ChannelInboundHandler {
        typealias InboundIn = ByteBuffer

        func channelRead(context: ChannelHandlerContext, data: NIOAny) {
            let descriptor = DirectSocket.descriptor(of: context.channel) ?? -1
            _ = Self.unwrapInboundIn(data).withUnsafeReadableBytes { DirectSocket.send($0, to: descriptor) }
            context.close(promise: nil)
        }
    }

    /// Collects bytes until the connection closes.
    private final class Collector: ChannelInboundHandler {
        typealias InboundIn = ByteBuffer

        private let result: EventLoopPromise<[UInt8]>
        private var bytes: [UInt8] = []

        init(_ result: EventLoopPromise<[UInt8]>) { self.result = result }

        func channelRead(context: ChannelHandlerContext, data: NIOAny) {
            self.bytes += Self.unwrapInboundIn(data).readableBytesView
        }

        func handlerRemoved(context: ChannelHandlerContext) { self.result.succeed(self.bytes) }
    }

    /// What six clients receive. Each sends its number before the listener accepts any of them.
    private func replies(
        loops: Int,
        _ initializer: @escaping @Sendable (any Channel) throws -> Void
    ) async throws -> [[UInt8]] {
        let group = MultiThreadedEventLoopGroup(numberOfThreads: loops)
        let listener = try await ServerBootstrap(group: group)
            .serverChannelOption(.autoRead, value: false)
            .serverChannelInitializer { channel in
                channel.eventLoop.makeCompletedFuture {
                    try channel.pipeline.syncOperations.addHandler(Acceptor(initializer: initializer))
                }
            }
            .bind(host: "127.0.0.1", port: 0).get()
        let address = try #require(listener.localAddress)
        let loop = MultiThreadedEventLoopGroup.singleton.next()
        var results: [EventLoopFuture<[UInt8]>] = []
        for number in UInt8(0)..<6 {
            let result = loop.makePromise(of: [UInt8].self)
            let client = try await ClientBootstrap(group: loop)
                .channelInitializer { channel in
                    loop.makeCompletedFuture { try channel.pipeline.syncOperations.addHandler(Collector(result)) }
                }
                .connect(to: address).get()
            try await client.writeAndFlush(ByteBuffer(bytes: [number])).get()
            results.append(result.futureResult)
        }
        try await listener.setOption(.autoRead, value: true).get()
        let replies = try await EventLoopFuture.whenAllSucceed(results, on: loop).get()
        try await listener.close().get()
        try await group.shutdownGracefully()
        return replies
    }

    @Test("a connection is set up on its own loop before it is read", arguments: [1, 3])
    func setupComesFirst(loops: Int) async throws {
        let replies = try await self.replies(loops: loops) { channel in
            guard channel.eventLoop.inEventLoop, !channel.isActive else { throw SetupFailure() }
            try channel.pipeline.syncOperations.addHandler(Echo())
        }
        #expect(replies == [[0], [1], [2], [3], [4], [5]])
    }

    @Test("a failed setup closes the connection, but not the listener", arguments: [1, 3])
    func failedSetup(loops: Int) async throws {
        let replies = try await self.replies(loops: loops) { _ in throw SetupFailure() }
        #expect(replies == [[UInt8]](repeating: [], count: 6))
    }

    @Test("a connection can be closed between setup and activation", arguments: [1, 3])
    func earlyClose(loops: Int) async throws {
        let replies = try await self.replies(loops: loops) { channel in
            channel.eventLoop.execute { channel.close(promise: nil) }
        }
        #expect(replies == [[UInt8]](repeating: [], count: 6))
    }

    @Test("a channel without a socket has no descriptor")
    func noDescriptor() throws {
        let channel = EmbeddedChannel()
        #expect(DirectSocket.descriptor(of: channel) == nil)
        _ = try channel.finish()
    }
}
