import Gossip
import LocalBroker
import NIOCore
import NIOPosix
import Synchronization
import TestSupport
import Testing

@testable import Cluster

#if canImport(Glibc)
import Glibc
#else
import Darwin
#endif

@Suite("Gossip while the broker is blocked")
struct OwnLoopTests {
    @Test("gossip responds to pings while a shard and the links are blocked")
    func blockedLoops() async throws {
        let node = try await TestNode.start("a")
        let hold = Hold()
        defer { hold.end() }
        node.broker.linkLoop.execute { hold.wait() }
        #expect(try await eventually { hold.hasBegun })
        let responses = Responses()
        let sender = try await DatagramBootstrap(group: MultiThreadedEventLoopGroup.singleton)
            .channelInitializer { $0.pipeline.addHandler(responses) }
            .bind(host: "127.0.0.1", port: 0).get()
        let target = try SocketAddress(ipAddress: "127.0.0.1", port: node.gossip.boundPort)
        for number in 1...50 {
            // A ping for the node "a".
            let ping: [UInt8] = [0x00, 0x82, 0xa4] + Array("Node".utf8) + [0xa1, 0x61, 0xa5] + Array("SeqNo".utf8)
            let packet = AddressedEnvelope(remoteAddress: target, data: ByteBuffer(bytes: ping + [UInt8(number)]))
            try await sender.writeAndFlush(packet)
            #expect(try await eventually { responses.count == number })
        }
        #expect(!hold.isOver)
        hold.end()
        try await sender.close()
        await node.stop()
    }
}

/// Blocks a thread until the test releases it.
private final class Hold: Sendable {
    private let state = Mutex((hasBegun: false, isOver: false))

    var hasBegun: Bool { self.state.withLock(\.hasBegun) }
    var isOver: Bool { self.state.withLock(\.isOver) }

    func wait() {
        self.state.withLock { $0.hasBegun = true }
        while !self.isOver { usleep(1_000) }
    }

    func end() {
        self.state.withLock { $0.isOver = true }
    }
}

private final class Responses: ChannelInboundHandler, Sendable {
    typealias InboundIn = AddressedEnvelope<ByteBuffer>
    private let received = Atomic(0)

    var count: Int { self.received.load(ordering: .acquiring) }

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        self.received.add(1, ordering: .acquiringAndReleasing)
    }
}
