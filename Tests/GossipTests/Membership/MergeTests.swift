import NIOCore
import Testing

@testable import Gossip

/// Tests the rules for merging gossip into the member table. Each row has the state before, a message, and the state
/// after.
@Suite("Merging rules")
struct MergeTests {
    private static let start = NIODeadline.uptimeNanoseconds(1_000_000_000_000)
    private static let peerAddress = NodeAddress(bytes: [10, 0, 0, 2], port: 7_946)!

    private static func core(epoch: UInt64 = 50) -> GossipCore {
        var core = GossipCore(
            .init(
                name: "me",
                address: NodeAddress(bytes: [10, 0, 0, 1], port: 7_946)!,
                bootEpoch: epoch,
                incarnation: 100,
                randomSeed: 1
            ),
            now: Self.start
        )
        core.hasMergedPeerState = true
        return core
    }

    private static func alive(
        _ incarnation: UInt32,
        node: String = "peer",
        address: [UInt8] = [10, 0, 0, 2],
        tags: [String: String] = [:],
        epoch: UInt64? = nil
    ) -> GossipMessage {
        .alive(
            Alive(
                incarnation: incarnation,
                node: node,
                address: address,
                port: 7_946,
                meta: epoch.map { SerfTags.encode(tags, bootEpoch: $0) } ?? SerfTags.encode(tags),
                versions: [1, 5, 2, 2, 5, 5]
            )
        )
    }

    /// Delivers each message to the core in its own packet, and returns the directives for the last one.
    private static func feed(_ core: inout GossipCore, _ messages: [GossipMessage]) -> [Directive] {
        var last: [Directive] = []
        for (index, message) in messages.enumerated() {
            let packet = PacketCodec.encode([message.encoded()], withCRC: true)
            let now = Self.start + .milliseconds(Int64(index) * 20)
            last = core.onPacket(packet, from: Self.peerAddress, now: now)
        }
        return last
    }

    private static func events(_ directives: [Directive]) -> [MembershipEvent] {
        directives.compactMap { if case .event(let event) = $0 { event } else { nil } }
    }

    struct Row: Sendable, CustomTestStringConvertible {
        let testDescription: String
        let known: [GossipMessage]
        let heard: GossipMessage
        let state: MemberState?
        let incarnation: UInt32?
        /// The case name of the only event, or nil for none.
        let event: String?

        init(
            _ what: String,
            _ known: [GossipMessage],
            _ heard: GossipMessage,
            _ state: MemberState?,
            _ incarnation: UInt32?,
            _ event: String?
        ) {
            self.testDescription = what
            self.known = known
            self.heard = heard
            self.state = state
            self.incarnation = incarnation
            self.event = event
        }
    }

    private static func suspect(_ incarnation: UInt32, from: String = "third") -> GossipMessage {
        .suspect(Accusation(incarnation: incarnation, node: "peer", from: from))
    }

    private static func dead(_ incarnation: UInt32, from: String = "third") -> GossipMessage {
        .dead(Accusation(incarnation: incarnation, node: "peer", from: from))
    }

    static let rows: [Row] = [
        Row("alive, unknown: added", [], alive(5), .alive, 5, "joined"),
        Row("alive, same incarnation: nothing", [alive(5)], alive(5, tags: ["a": "b"]), .alive, 5, nil),
        Row("alive, smaller incarnation: nothing", [alive(5)], alive(4, tags: ["a": "b"]), .alive, 5, nil),
        Row("alive, greater, new tags: updated", [alive(5)], alive(6, tags: ["a": "b"]), .alive, 6, "updated"),
        Row("alive, greater, same tags: only the number", [alive(5)], alive(6), .alive, 6, nil),
        Row(
            "alive, other address, is alive: conflict",
            [alive(5)],
            alive(6, address: [10, 0, 0, 9]),
            .alive,
            5,
            "nameConflict"
        ),
        Row(
            "alive, other address, is dead: taken",
            [alive(5), dead(5)],
            alive(6, address: [10, 0, 0, 9]),
            .alive,
            6,
            "joined"
        ),
        Row(
            "alive, later epoch, other address: unchanged while the member is asked",
            [alive(5, epoch: 1)],
            alive(6, address: [10, 0, 0, 9], epoch: 2),
            .alive,
            5,
            nil
        ),
        Row(
            "alive, later epoch, smaller incarnation: nothing, or two starts could each replace the other",
            [alive(5, epoch: 1)],
            alive(3, epoch: 2),
            .alive,
            5,
            nil
        ),
        Row(
            "alive, earlier epoch, smaller incarnation: nothing",
            [alive(5, epoch: 2)],
            alive(3, epoch: 1),
            .alive,
            5,
            nil
        ),
        Row(
            "alive, earlier epoch, greater incarnation: replaced",
            [alive(5, epoch: 2)],
            alive(6, epoch: 1),
            .alive,
            6,
            "replaced"
        ),
        Row(
            "alive, later epoch, is dead: joined",
            [alive(5, epoch: 1), dead(5)],
            alive(6, epoch: 2),
            .alive,
            6,
            "joined"
        ),
        Row("alive about a suspect, same incarnation: nothing", [alive(5), suspect(5)], alive(5), .suspect, 5, nil),
        Row("alive about a suspect, greater: cleared", [alive(5), suspect(5)], alive(6), .alive, 6, "updated"),
        Row("alive about a dead, same incarnation: nothing", [alive(5), dead(5)], alive(5), .dead, 5, nil),
        Row("alive about a dead, greater: back", [alive(5), dead(5)], alive(6), .alive, 6, "joined"),
        Row("alive about a left, greater: back", [alive(5), dead(5, from: "peer")], alive(6), .alive, 6, "joined"),
        Row("alive of a wild incarnation: ignored", [alive(5)], alive(.max), .alive, 5, nil),
        Row("alive from a public address without a key: ignored", [], alive(5, address: [8, 8, 8, 8]), nil, nil, nil),
        Row("alive at no address: ignored", [], alive(5, address: [0, 0, 0, 0]), nil, nil, nil),
        Row("suspect, unknown: ignored", [], suspect(5), nil, nil, nil),
        Row("suspect, smaller incarnation: ignored", [alive(5)], suspect(4), .alive, 5, nil),
        Row("suspect, same incarnation: suspected", [alive(5)], suspect(5), .suspect, 5, "suspected"),
        Row("suspect, greater incarnation: suspected", [alive(5)], suspect(7), .suspect, 7, "suspected"),
        Row("suspect again: a confirmation", [alive(5), suspect(5)], suspect(5, from: "fourth"), .suspect, 5, nil),
        Row("suspect about a dead: ignored", [alive(5), dead(5)], suspect(6), .dead, 5, nil),
        Row("dead, unknown: ignored", [], dead(5), nil, nil, nil),
        Row("dead, smaller incarnation: ignored", [alive(5)], dead(4), .alive, 5, nil),
        Row("dead: failed", [alive(5)], dead(5), .dead, 5, "failed"),
        Row("dead about a suspect: failed", [alive(5), suspect(5)], dead(5), .dead, 5, "failed"),
        Row("dead from itself: left", [alive(5)], dead(5, from: "peer"), .left, 5, "left"),
        Row("dead again: ignored", [alive(5), dead(5)], dead(6, from: "peer"), .dead, 5, nil),
        Row("dead of a wild incarnation: ignored", [alive(5)], dead(.max), .alive, 5, nil),
        Row("dead that nobody could refute: ignored", [alive(5)], dead(GossipCore.incarnationMax), .alive, 5, nil),
        Row(
            "suspect that nobody could refute: ignored",
            [alive(5)],
            suspect(GossipCore.incarnationMax),
            .alive,
            5,
            nil
        ),
        Row(
            "dead of the highest incarnation, refuted: back",
            [alive(5), dead(GossipCore.incarnationMax - 1)],
            alive(GossipCore.incarnationMax),
            .alive,
            GossipCore.incarnationMax,
            "joined"
        ),
    ]

    @Test(
        "a peer's state and incarnation change as expected for each kind of alive, suspect and dead message",
        arguments: rows
    )
    func aboutAnother(row: Row) {
        var core = Self.core()
        let directives = Self.feed(&core, row.known + [row.heard])
        let member = core.members.first { $0.name == "peer" }
        #expect(member?.state == row.state)
        #expect(member?.incarnation == row.incarnation)
        let events = Self.events(directives).map { String(String(describing: $0).prefix { $0 != "(" }) }
        #expect(events == (row.event.map { [$0] } ?? []))
    }

    @Test(
        "a node that gossip reports as suspect or dead refutes the report by raising its incarnation number",
        arguments: [(99, 100), (100, 101), (150, 151)] as [(UInt32, UInt32)]
    )
    func refute(accused: UInt32, result: UInt32) {
        for type in [GossipMessage.suspect, GossipMessage.dead] {
            var core = Self.core()
            _ = Self.feed(&core, [Self.alive(1), type(Accusation(incarnation: accused, node: "me", from: "x"))])
            #expect(core.incarnation == result)
            #expect(core.statistics.refutations == (accused >= 100 ? 1 : 0))
        }
    }

    @Test("a node's incarnation number never exceeds the maximum, even if an accusation uses the maximum or more")
    func refuteAtTheTop() {
        for accused in [GossipCore.incarnationMax - 1, GossipCore.incarnationMax, .max] {
            var core = Self.core()
            let accusation = Accusation(incarnation: accused, node: "me", from: "x")
            _ = Self.feed(&core, [Self.alive(1), .dead(accusation), .dead(accusation), .suspect(accusation)])
            #expect(core.incarnation <= GossipCore.incarnationMax)
        }
    }

    @Test("a node refutes gossip that describes its previous run at the same address, and reports no name conflict")
    func earlierStart() {
        var core = Self.core(epoch: 50)
        let echo = Self.alive(120, node: "me", address: [10, 0, 0, 1], epoch: 49)
        let directives = Self.feed(&core, [Self.alive(1), echo])
        #expect(core.incarnation == 121)
        #expect(Self.events(directives).isEmpty)
    }

    @Test(
        "if gossip lists a node's own name at another address, the node probes that address before claiming the name"
    )
    func earlierHolder() {
        var core = Self.core(epoch: 50)
        let holder = Self.alive(120, node: "me", address: [10, 0, 0, 7], epoch: 49)
        let directives = Self.feed(&core, [holder])
        #expect(core.incarnation == 100)
        let opened = directives.compactMap { if case .open(_, let target, _, _) = $0 { target.bytes } else { nil } }
        #expect(opened == [[10, 0, 0, 7]])
    }

    @Test(
        "a push/pull entry that marks a member as down is ignored if its incarnation is too high to be refuted",
        arguments: [MemberState.suspect, .dead, .left]
    )
    func irrefutableInTable(state: MemberState) {
        var core = Self.core()
        _ = Self.feed(&core, [Self.alive(5)])
        var table = PushPull()
        guard case .alive(let alive) = Self.alive(GossipCore.incarnationMax) else { return }
        table.entries = [.init(alive: alive, state: state.rawValue)]
        let result = core.onStreamMessage(.pushPull(table), from: Self.peerAddress, now: Self.start)
        #expect(Self.events(result.directives).isEmpty)
        #expect(core.members[1].state == .alive)
    }

    @Test("if a push/pull exchange lists a live member as dead, the member becomes suspect instead of dead")
    func deadInTable() {
        var core = Self.core()
        _ = Self.feed(&core, [Self.alive(5)])
        var table = PushPull()
        guard case .alive(let alive) = Self.alive(5) else { return }
        table.entries = [.init(alive: alive, state: MemberState.dead.rawValue)]
        let result = core.onStreamMessage(.pushPull(table), from: Self.peerAddress, now: Self.start)
        #expect(Self.events(result.directives).count == 1)
        #expect(core.members[1].state == .suspect)
    }

    @Test("a push/pull exchange with incompatible versions is refused as a whole")
    func incompatible() {
        var core = Self.core()
        var table = PushPull()
        table.entries = [
            .init(
                alive: Alive(
                    incarnation: 1,
                    node: "old",
                    address: [10, 0, 0, 5],
                    port: 1,
                    versions: [1, 5, 2, 0, 0, 0]
                ),
                state: 0
            )
        ]
        let result = core.onStreamMessage(.pushPull(table), from: Self.peerAddress, now: Self.start)
        #expect(result.response != nil)
        #expect(core.members.count == 1)
        #expect(result.directives == [.notice(.incompatible(from: "old"))])
    }

    @Test(
        "a member that is proven dead is announced to Serf agents as having left, and to Dunlin nodes as dead"
    )
    func provenDeath() {
        var core = Self.core()
        let agent = Self.alive(5, node: "agent", address: [10, 0, 0, 3])
        _ = Self.feed(
            &core,
            [Self.alive(5, epoch: 1), agent, Self.alive(5, node: "other", address: [10, 0, 0, 4], epoch: 1)]
        )
        let directives = core.confirmDead("peer", bootEpoch: 1, now: Self.start + .seconds(1))
        var heard: [[UInt8]: [Accusation]] = [:]
        for case .send(let bytes, let target) in directives {
            let messages = (try? PacketCodec.decode(bytes))?.messages ?? []
            for case .dead(let claim) in messages { heard[target.bytes, default: []].append(claim) }
        }
        #expect(heard[[10, 0, 0, 3]]?.map(\.from) == ["peer"])
        #expect(heard[[10, 0, 0, 4]]?.map(\.from) == ["me"])
    }

    @Test("a node does not respond to a gossip ping that names another node")
    func foreignPing() {
        var core = Self.core()
        #expect(Self.feed(&core, [.ping(Ping(sequence: 1, target: "other"))]).isEmpty)
    }

    @Test("the ack for a gossip ping goes to the reply address in the ping, and is not sent if that address is public")
    func response() {
        var core = Self.core()
        let source = PingSource(name: "x", address: [10, 0, 0, 9], port: 99)
        let ping = GossipMessage.ping(Ping(sequence: 7, target: "me", source: source))
        let expected = GossipMessage.shortAck(7)
        #expect(
            Self.feed(&core, [ping]) == [.send(expected, to: NodeAddress(bytes: [10, 0, 0, 9], port: 99)!)]
        )
        let reflected = PingSource(name: "x", address: [8, 8, 8, 8], port: 99)
        #expect(Self.feed(&core, [.ping(Ping(sequence: 7, target: "me", source: reflected))]).isEmpty)
    }

    @Test("gossip adds no members beyond its member limit")
    func memberLimit() {
        var settings = Self.core().settings
        settings.membersMax = 3
        var core = GossipCore(settings, now: Self.start)
        _ = Self.feed(
            &core,
            (1...5).map { Self.alive(1, node: "p\($0)", address: [10, 0, 1, UInt8($0)]) }
        )
        #expect(core.members.count == 4)
    }
}
