import NIOCore
import NIOPosix
import Synchronization
import TestSupport
import Testing

@testable import Gossip

/// Tests, on real sockets, an attacker who can reach a node's gossip port.
@Suite("Hostile peers")
struct HostilePeerTests {
    private static let ring = KeyRing(KeyRing.Key(bytes: [UInt8](repeating: 7, count: 32))!)

    private static func ping(_ target: String, sequence: UInt32) -> [UInt8] {
        GossipMessage.ping(Ping(sequence: sequence, target: target)).encoded()
    }

    @Test(
        "one address that opens many gossip connections cannot keep other nodes from joining",
        arguments: [false, true]
    )
    func streams(isEncrypted: Bool) async throws {
        let ring = isEncrypted ? Self.ring : nil
        let base = isEncrypted ? "127.0.5.1" : "127.0.5.2"
        // The node's streams must not time out during the test.
        var profile = GossipProfile.wan
        profile.streamTimeout = .hours(1)
        let inside = try await TestNode.start("in", bind: "\(base)0", profile: profile, keyRing: ring)
        var held: [any Channel] = []
        for _ in 0..<80 {
            held.append(
                try await ClientBootstrap(group: MultiThreadedEventLoopGroup.singleton)
                    .bind(to: SocketAddress(ipAddress: "\(base)1", port: 0))
                    .connect(host: "\(base)0", port: inside.node.boundPort).get()
            )
        }
        try await eventually("the others are closed") { held.count(where: \.isActive) == 16 }
        #expect(await inside.node.statistics().streamsRefused == 64)
        let late = try await TestNode.start("late", bind: "\(base)2", seeds: [inside.seed], keyRing: ring)
        for node in [inside, late] { try await eventually("joined") { await node.alive() == ["in", "late"] } }
        #expect(held.count(where: \.isActive) == 16)
        for channel in held { try? await channel.close() }
        try await eventually("those that end make room") {
            let before = await inside.node.statistics().streamsRefused
            let again = try await ClientBootstrap(group: MultiThreadedEventLoopGroup.singleton)
                .bind(to: SocketAddress(ipAddress: "\(base)1", port: 0))
                .connect(host: "\(base)0", port: inside.node.boundPort).get()
            try? await again.close()
            return await inside.node.statistics().streamsRefused == before
        }
        for node in [inside, late] { await node.node.shutdown() }
    }

    @Test("a replayed encrypted gossip packet is dropped and counted, and gets no response")
    func replay() async throws {
        let node = try await TestNode.start("in", bind: "127.0.5.31", keyRing: Self.ring)
        let outsider = try await Outsider.bind("127.0.5.32")
        var generator = SplitMix64(seed: 1)
        let packet = Sealing(ring: Self.ring).seal(packet: Self.ping("in", sequence: 1), using: &generator)
        try await outsider.send(packet, to: node)
        try await eventually("the original is answered") { outsider.received.count == 1 }
        for _ in 0..<20 { try await outsider.send(packet, to: node) }
        try await eventually("the copies are counted") { await node.node.statistics().replayed == 20 }
        let fresh = Sealing(ring: Self.ring).seal(packet: Self.ping("in", sequence: 2), using: &generator)
        try await outsider.send(fresh, to: node)
        try await eventually("a new one is answered") { outsider.received.count == 2 }
        try await outsider.close()
        await node.node.shutdown()
    }

    @Test("a gossip node never sends a non-member a response that is larger than the request")
    func amplification() async throws {
        let node = try await TestNode.start("in", bind: "127.0.5.41")
        let outsider = try await Outsider.bind("127.0.5.42")
        let many = [[UInt8]](repeating: Self.ping("in", sequence: 3), count: 100)
        let packets: [[UInt8]] = [
            [], [0x00, 0x80], [0x07, 0x02, 0x00, 0x02, 0x00, 0x02, 0x00, 0x80, 0x00, 0x80], [0x06], [0x0a, 0xff],
            PacketCodec.encode(many, withCRC: false), PacketCodec.encode(many, withCRC: true, compresses: true),
            GossipMessage.error("x").encoded(), GossipMessage.pushPull(PushPull(isJoin: true)).encoded(),
        ]
        for packet in packets { try await outsider.send(packet, to: node) }
        let last = Self.ping("in", sequence: 9)
        try await outsider.send(last, to: node)
        try await eventually("the ping after all that is answered") {
            outsider.received.contains(GossipMessage.shortAck(9))
        }
        // A packet with several pings gets only one acknowledgement, which is no larger than the packet.
        #expect(outsider.received == [0, 3, 3, 9].map { GossipMessage.shortAck($0) })
        try await outsider.close()
        await node.node.shutdown()
    }

    @Test("after a flood of forged gossip that reports members as dead or suspect, all members are listed as alive")
    func falseDeath() async throws {
        var nodes: [TestNode] = []
        for index in 1...3 {
            let seeds = nodes.first.map { [$0.seed] } ?? []
            nodes.append(try await TestNode.start("n\(index)", bind: "127.0.5.5\(index)", seeds: seeds))
        }
        let names = ["n1", "n2", "n3"]
        for node in nodes { try await eventually("all join") { await node.alive() == names } }
        let outsider = try await Outsider.bind("127.0.5.59")
        for round in 0..<200 {
            for victim in names {
                let known = try #require(await nodes[round % 3].member(victim)).incarnation
                // Use the victim's incarnation, a slightly higher one, and the highest possible ones.
                let incarnation = [known, known + 3, GossipCore.incarnationMax - 1, .max][round % 4]
                let claim = Accusation(incarnation: incarnation, node: victim, from: "n\(round % 3 + 1)")
                let message = round.isMultiple(of: 2) ? GossipMessage.dead(claim) : .suspect(claim)
                for node in nodes { try await outsider.send(message.encoded(), to: node) }
            }
        }
        for node in nodes { try await eventually("all are back") { await node.alive() == names } }
        for node in nodes {
            let statistics = await node.node.statistics()
            #expect(statistics.refutations > 0)
            await node.node.shutdown()
        }
        try await outsider.close()
    }
}

/// A UDP socket of a non-member.
private final class Outsider: Sendable {
    private let channel: any Channel
    private let inbox: Inbox

    private final class Inbox: ChannelInboundHandler, Sendable {
        typealias InboundIn = AddressedEnvelope<ByteBuffer>
        let packets = Mutex<[[UInt8]]>([])

        func channelRead(context: ChannelHandlerContext, data: NIOAny) {
            let bytes = Array(self.unwrapInboundIn(data).data.readableBytesView)
            self.packets.withLock { $0.append(bytes) }
        }
    }

    private init(_ channel: any Channel, _ inbox: Inbox) {
        self.channel = channel
        self.inbox = inbox
    }

    static func bind(_ host: String) async throws -> Outsider {
        let inbox = Inbox()
        let channel = try await DatagramBootstrap(group: MultiThreadedEventLoopGroup.singleton)
            .channelInitializer { $0.pipeline.addHandler(inbox) }
            .bind(host: host, port: 0).get()
        return Outsider(channel, inbox)
    }

    var received: [[UInt8]] { self.inbox.packets.withLock { $0 } }

    func send(_ bytes: [UInt8], to node: TestNode) async throws {
        let target = try SocketAddress(
            ipAddress: node.node.advertisedAddress.host,
            port: node.node.boundPort
        )
        try await self.channel.writeAndFlush(AddressedEnvelope(remoteAddress: target, data: ByteBuffer(bytes: bytes)))
    }

    func close() async throws { try await self.channel.close() }
}
