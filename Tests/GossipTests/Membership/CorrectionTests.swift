import NIOCore
import Testing

@testable import Gossip

@Suite("Correcting accusers that have outdated information")
struct CorrectionTests {
    private static let start = NIODeadline.uptimeNanoseconds(1_000_000_000_000)

    private static func address(_ index: Int) throws -> NodeAddress {
        try #require(NodeAddress(bytes: [10, 0, 0, UInt8(index)], port: 7_946))
    }

    /// Returns a node with incarnation 100 that knows the members p1, p2 and so on, each with incarnation 5.
    private static func core(peers: Int) throws -> GossipCore {
        let settings = GossipCore.Settings(
            name: "me",
            address: try Self.address(200),
            bootEpoch: 1,
            incarnation: 100,
            randomSeed: 1
        )
        var core = GossipCore(settings, now: Self.start)
        core.hasMergedPeerState = true
        for index in 1...peers {
            let alive = Alive(
                incarnation: 5,
                node: "p\(index)",
                address: [10, 0, 0, UInt8(index)],
                port: 7_946,
                versions: VersionVector.own.bytes
            )
            _ = try Self.feed(&core, .alive(alive), at: 0)
        }
        // Treat these broadcasts as already sent.
        core.queue.removeAll()
        return core
    }

    private static func feed(
        _ core: inout GossipCore,
        _ message: GossipMessage,
        at milliseconds: Int64
    ) throws -> [Directive] {
        let packet = PacketCodec.encode([message.encoded()], withCRC: false)
        return core.onPacket(packet, from: try Self.address(1), now: Self.start + .milliseconds(milliseconds))
    }

    /// The decoded messages that are sent to a member.
    private static func heard(_ index: Int, _ directives: [Directive]) throws -> [GossipMessage] {
        let address = try Self.address(index)
        return try directives.flatMap { directive -> [GossipMessage] in
            guard case .send(let bytes, address) = directive else { return [] }
            return try PacketCodec.decode(bytes).messages
        }
    }

    private static func sends(_ directives: [Directive]) -> Int {
        directives.count { if case .send = $0 { true } else { false } }
    }

    @Test(
        "a node answers a suspicion that it has already refuted by sending its current state only to the accuser"
    )
    func refutedBefore() throws {
        var core = try Self.core(peers: 3)
        let accusation = Accusation(incarnation: 100, node: "me", from: "p1")
        _ = try Self.feed(&core, .suspect(accusation), at: 1_000)
        #expect(core.incarnation == 101)
        let late = Accusation(incarnation: 100, node: "me", from: "p2")
        for message in [GossipMessage.suspect(late), .dead(late)] {
            let directives = try Self.feed(&core, message, at: 5_000)
            #expect(try Self.heard(2, directives) == [.alive(core.ownAlive)])
            #expect(Self.sends(directives) == 1)
        }
        #expect(core.incarnation == 101)
        #expect(core.statistics.refutations == 1)
        let outsider = GossipMessage.suspect(Accusation(incarnation: 100, node: "me", from: "nobody"))
        let directives = try Self.feed(&core, outsider, at: 5_000)
        #expect(directives.isEmpty)
    }

    @Test("a node responds to at most 32 outdated gossip accusations per second, however many arrive")
    func bounded() throws {
        var core = try Self.core(peers: 3)
        let accusation = GossipMessage.suspect(Accusation(incarnation: 99, node: "me", from: "p2"))
        var sent = 0
        for _ in 0..<1_000 { sent += Self.sends(try Self.feed(&core, accusation, at: 5_000)) }
        #expect(sent == 32)
        sent += Self.sends(try Self.feed(&core, accusation, at: 6_000))
        #expect(sent == 33)
    }

    @Test("in a large cluster, a node that is suspected sends its refutation to the accuser at once")
    func refutationInLargeCluster() throws {
        for index in 1...20 {
            var core = try Self.core(peers: 20)
            let accusation = Accusation(incarnation: 100, node: "me", from: "p\(index)")
            let directives = try Self.feed(&core, .suspect(accusation), at: 1_000)
            #expect(core.incarnation == 101)
            #expect(try Self.heard(index, directives).contains(.alive(core.ownAlive)))
        }
    }

    @Test("in a large cluster, a node that suspects a member sends the suspicion to that member at once")
    func suspicionInLargeCluster() throws {
        var core = try Self.core(peers: 20)
        var suspects = 0
        while suspects < 6, core.nextDeadline < Self.start + .seconds(20) {
            let directives = core.onTimer(now: core.nextDeadline)
            for case .event(.suspected(let member)) in directives {
                suspects += 1
                let index = try #require(Int(member.name.dropFirst()))
                let accusation = Accusation(incarnation: 5, node: member.name, from: "me")
                #expect(try Self.heard(index, directives).contains(.suspect(accusation)))
            }
        }
        #expect(suspects >= 6)
    }

    @Test("if a peer missed a member's leave and suspects that member, a node resends the leave message to the peer")
    func left() throws {
        var core = try Self.core(peers: 3)
        let leave = GossipMessage.dead(Accusation(incarnation: 6, node: "p1", from: "p1"))
        _ = try Self.feed(&core, leave, at: 1_000)
        let suspicion = { (incarnation: UInt32) in
            GossipMessage.suspect(Accusation(incarnation: incarnation, node: "p1", from: "p3"))
        }
        let early = try Self.feed(&core, suspicion(6), at: 1_001)
        #expect(Self.sends(early) == 0)
        core.queue.removeAll()
        for incarnation in 5...6 as ClosedRange<UInt32> {
            let directives = try Self.feed(&core, suspicion(incarnation), at: 5_000)
            #expect(try Self.heard(3, directives) == [leave])
            #expect(Self.sends(directives) == 1)
        }
        // A higher incarnation means that the member has returned, which this node does not know yet.
        let directives = try Self.feed(&core, suspicion(7), at: 6_000)
        #expect(Self.sends(directives) == 0)
        #expect(core.peers["p1"]?.state == .left)
    }
}
