import NIOCore
import Testing

@testable import Gossip

/// Messages captured between agents of Debian's Serf 0.9.4: for `serf force-leave -prune`, for a query with a relay
/// factor, and when two agents, at 127.0.98.1 and 127.0.98.9, were both named s1.
private enum Captured {
    static let prune = "0083a54c54696d6502a44e6f6465a27334a55072756e65c3"
    static let relay = """
        0982a8446573744164647283a24950a47f006202a4506f7274cd1f0aa45a6f6e65a0a8446573744e616d65a273320585a5466c61677301a446\
        726f6da27332a24944ce1e1212e8a54c54696d6501a75061796c6f6164c0
        """
    static let relayed = "0585a5466c61677301a446726f6da27332a24944ce1e1212e8a54c54696d6501a75061796c6f6164c0"
    static let holderQuery = """
        048ba441646472a47f006201a746696c74657273c0a5466c61677300a24944ce3ae38b1da54c54696d6502a44e616d65ae5f736572665f636f\
        6e666c696374a75061796c6f6164a27331a4506f7274cd1f0aab52656c6179466163746f7200aa536f757263654e6f6465a27331a754696d65\
        6f7574ce5f5e1000
        """
    static let claimantQuery = """
        048ba441646472a47f006209a746696c74657273c0a5466c61677300a24944ce31d61264a54c54696d6502a44e616d65ae5f736572665f636f\
        6e666c696374a75061796c6f6164a27331a4506f7274cd1f0aab52656c6179466163746f7200aa536f757263654e6f6465a27331a754696d65\
        6f7574ce5f5e1000
        """
    /// The response of s3 to the holder of the name.
    static let responseToHolder = """
        0585a5466c61677300a446726f6da27333a24944ce3ae38b1da54c54696d6502a75061796c6f6164da0083068ba441646472a47f006201ab44\
        656c656761746543757205ab44656c65676174654d617805ab44656c65676174654d696e02a44e616d65a27331a4506f7274cd1f0aab50726f\
        746f636f6c43757202ab50726f746f636f6c4d617805ab50726f746f636f6c4d696e01a653746174757301a45461677381a46b696e64a56167\
        656e74
        """
    /// The response of s3 to the claimant.
    static let responseToClaimant = """
        0585a5466c61677300a446726f6da27333a24944ce31d61264a54c54696d6502a75061796c6f6164da0083068ba441646472a47f006201ab44\
        656c656761746543757205ab44656c65676174654d617805ab44656c65676174654d696e02a44e616d65a27331a4506f7274cd1f0aab50726f\
        746f636f6c43757202ab50726f746f636f6c4d617805ab50726f746f636f6c4d696e01a653746174757301a45461677381a46b696e64a56167\
        656e74
        """
}

/// A Dunlin node among Serf agents, which records what it sends to them.
private struct Neighbour {
    var core: GossipCore
    private(set) var events: [MembershipEvent] = []

    static func address(_ number: UInt8) -> NodeAddress { NodeAddress(bytes: [127, 0, 98, number], port: 7_946)! }

    /// - Parameter agents: the numbers of the agents that the node knows. Agent 1 is named s1 and is at 127.0.98.1.
    init(_ name: String = "s3", at number: UInt8 = 3, agents: [UInt8] = [1, 2], hasKeys: Bool = false) {
        self.core = GossipCore(
            .init(
                name: name,
                address: Self.address(number),
                bootEpoch: 50,
                incarnation: 100,
                allowsPublicAddresses: hasKeys,
                randomSeed: 1
            ),
            now: .uptimeNanoseconds(1_000_000_000_000)
        )
        var table = PushPull(isJoin: true)
        table.entries = agents.map { .init(alive: Self.alive("s\($0)", at: $0)) }
        let instant = self.core.now
        self.take(
            self.core.onStreamMessage(.pushPull(table), from: Self.address(agents[0]), now: instant).directives
        )
        self.core.queue.removeAll()
    }

    static func alive(_ name: String, at number: UInt8, incarnation: UInt32 = 1) -> Alive {
        Alive(
            incarnation: incarnation,
            node: name,
            address: Self.address(number).bytes,
            port: 7_946,
            meta: SerfTags.encode(["kind": "agent"]),
            versions: [1, 5, 2, 2, 5, 5]
        )
    }

    private mutating func take(_ directives: [Directive]) {
        for case .event(let event) in directives { self.events.append(event) }
    }

    /// Receives a message, and runs the gossip round that follows.
    ///
    /// - Returns: the Serf messages that the node sends, with their destinations.
    mutating func hear(
        _ message: GossipMessage,
        after delay: TimeAmount = .milliseconds(1)
    ) -> [(hex: String, to: NodeAddress)] {
        let packet = PacketCodec.encode([message.encoded()], withCRC: false)
        let now = self.core.now + delay
        let directives =
            self.core.onPacket(packet, from: Self.address(2), now: now)
            + self.core.onTimer(now: now + GossipProfile.roundIntervalMin)
        self.take(directives)
        return directives.flatMap { directive -> [(hex: String, to: NodeAddress)] in
            guard case .send(let bytes, let target) = directive else { return [] }
            let messages = (try? PacketCodec.decode(bytes))?.messages ?? []
            return messages.compactMap { if case .user(let payload) = $0 { (payload.hex, target) } else { nil } }
        }
    }

    mutating func hear(_ hex: String, after delay: TimeAmount = .milliseconds(1)) -> [(hex: String, to: NodeAddress)] {
        self.hear(.user([UInt8](hex: hex)), after: delay)
    }

    /// The name, holder and claimant of each conflict that the node has reported.
    var conflicts: [[String]] {
        self.events.compactMap { event in
            guard case .nameConflict(let name, let holder, let claimant, localIsRefused: false) = event else {
                return nil
            }
            return [name, holder, claimant]
        }
    }
}

@Suite("Forwarding the intents of Serf agents")
struct AgentIntentTests {
    @Test(
        "a node forwards a Serf leave intent unchanged, including the fields that only Serf agents read",
        arguments: [[1, 4], [1, 2]]
    )
    func prune(agents: [UInt8]) {
        // The intent is forwarded even if the node does not know the member, because agents may remember it for longer.
        var node = Neighbour(agents: agents)
        let sent = node.hear(Captured.prune)
        #expect(Set(sent.map(\.hex)) == [Captured.prune])
        #expect(Set(sent.map(\.to)) == Set(agents.map(Neighbour.address)))
        node.core.queue.removeAll()
        #expect(node.hear(Captured.prune).isEmpty)
    }

    @Test("a Serf intent is forwarded with its unknown fields intact")
    func unknownFields() {
        var node = Neighbour(agents: [1, 4])
        let future = "0084a54c54696d6502a44e6f6465a27334a55072756e65c3a3576879a464656164"
        #expect(Set(node.hear(future).map(\.hex)) == [future])
    }

    @Test("a node forwards at most 64 Serf leave intents about unknown nodes per second")
    func flood() {
        var node = Neighbour()
        let packet = PacketCodec.encode(
            (0..<100).map { number in
                GossipMessage.user(SerfIntent(kind: .leave, node: "x\(number)", time: UInt64(10 + number)).encoded())
                    .encoded()
            },
            withCRC: false
        )
        let now = node.core.now
        _ = node.core.onPacket(packet, from: Neighbour.address(2), now: now)
        #expect(node.core.queue.count == 64)
        #expect(node.core.statistics.ignored == 36)
    }

    @Test("a node refutes a false Serf leave intent about itself once, by sending a join intent with a later time")
    func refutation() throws {
        var node = Neighbour()
        let leave = SerfIntent(kind: .leave, node: "s3", time: 40).encoded().hex
        let sent = node.hear(leave)
        let response = try #require(sent.first.flatMap { SerfIntent(payload: [UInt8](hex: $0.hex)) })
        #expect(Set(sent.map(\.hex)).count == 1)
        #expect(response == SerfIntent(kind: .join, node: "s3", time: 41))
        node.core.queue.removeAll()
        #expect(node.hear(leave).isEmpty)
    }
}

@Suite("Two nodes with the same name")
struct AgentConflictTests {
    @Test(
        "a node responds as a Serf agent does to a name conflict query from either of the two nodes that use the name"
    )
    func responses() {
        var node = Neighbour()
        let holder = node.hear(Captured.holderQuery).filter { $0.hex.hasPrefix("05") }
        #expect(holder.map(\.hex) == [Captured.responseToHolder])
        #expect(holder.map(\.to) == [Neighbour.address(1)])
        #expect(node.conflicts.isEmpty)
        let claimant = node.hear(Captured.claimantQuery).filter { $0.hex.hasPrefix("05") }
        #expect(claimant.map(\.hex) == [Captured.responseToClaimant])
        #expect(claimant.map(\.to) == [Neighbour.address(9)])
        #expect(node.conflicts == [["s1", "127.0.98.1:7946", "127.0.98.9:7946"]])
    }

    @Test("a node forwards a name conflict query about an unknown node without responding to it")
    func unknownName() {
        var node = Neighbour(agents: [2])
        #expect(Set(node.hear(Captured.claimantQuery).map(\.hex)) == [Captured.claimantQuery])
    }

    @Test("a node does not respond to a conflict query about its own name, but reports the conflict")
    func ownName() {
        var node = Neighbour("s1", at: 1, agents: [2])
        #expect(node.hear(Captured.claimantQuery).allSatisfy { !$0.hex.hasPrefix("05") })
        #expect(node.conflicts == [["s1", "127.0.98.1:7946", "127.0.98.9:7946"]])
        #expect(node.core.phase == .running)
    }

    @Test("a node reports a name conflict with a Serf agent that uses the same name, but not with its own previous run")
    func rivals() {
        var node = Neighbour("s1", at: 1, agents: [2])
        var previous = Neighbour.alive("s1", at: 8)
        previous.meta = SerfTags.encode([:], bootEpoch: 49)
        _ = node.hear(.alive(previous))
        #expect(node.conflicts.isEmpty)
        for _ in 0..<3 { _ = node.hear(.alive(Neighbour.alive("s1", at: 9))) }
        #expect(node.conflicts == [["s1", "127.0.98.1:7946", "127.0.98.9:7946"]])
        #expect(node.core.incarnation == 100)
        _ = node.hear(.alive(Neighbour.alive("s1", at: 9)), after: .seconds(31))
        #expect(node.conflicts.count == 2)
    }

    @Test(
        "without a cluster key, a non-member gets at most two responses a second to its conflict queries",
        arguments: [false, true]
    )
    func outsiders(hasKeys: Bool) throws {
        var node = Neighbour(hasKeys: hasKeys)
        var query = try SerfQuery(payload: [UInt8](hex: Captured.claimantQuery))
        query.flags = SerfQuery.noBroadcastFlag
        var responses = 0
        for id in UInt32(0)..<5 {
            query.id = id
            responses += node.hear(.user(query.encoded())).count
        }
        #expect(responses == (hasKeys ? 5 : 2))
        #expect(node.core.statistics.unanswered == (hasKeys ? 0 : 3))
    }

    @Test("the response to a name conflict query omits the tags if they would make it too long")
    func longResponse() throws {
        var node = Neighbour(String(repeating: "n", count: 255))
        var long = Neighbour.alive(String(repeating: "m", count: 255), at: 7)
        long.meta = SerfTags.encode(["t": String(repeating: "x", count: 490)])
        _ = node.hear(.alive(long))
        var query = try SerfQuery(payload: [UInt8](hex: Captured.holderQuery))
        query.payload = Array(long.node.utf8)
        query.flags = SerfQuery.noBroadcastFlag
        let sent = node.hear(.user(query.encoded())).filter { $0.hex.hasPrefix("05") }
        let payload = try SerfQueryResponse(payload: [UInt8](hex: #require(sent.first).hex)).payload
        #expect(payload.hex.hasSuffix("a45461677380"))
    }

    @Test("only a limited number of name conflicts is reported during a flood of forged conflict queries")
    func flood() throws {
        var node = Neighbour(agents: Array(10..<60))
        var query = try SerfQuery(payload: [UInt8](hex: Captured.claimantQuery))
        for number in 10..<60 {
            query.id = UInt32(number)
            query.time = UInt64(number)
            query.payload = Array("s\(number)".utf8)
            _ = node.hear(.user(query.encoded()))
        }
        #expect(node.conflicts.count == GossipCore.conflictsMax)
    }
}

@Suite("Relayed query responses")
struct AgentRelayTests {
    @Test("a node that is asked to relay a Serf query response forwards it unchanged to the query's sender")
    func relay() throws {
        var node = Neighbour()
        let sent = node.hear(Captured.relay)
        #expect(sent.map(\.hex) == [Captured.relayed])
        #expect(sent.map(\.to) == [Neighbour.address(2)])
        #expect(try SerfRelay(payload: [UInt8](hex: Captured.relay)).encoded().hex == Captured.relay)
    }

    @Test("a node relays a Serf message only if it is a query response and its target is a member")
    func reflection() throws {
        var node = Neighbour()
        var relay = try SerfRelay(payload: [UInt8](hex: Captured.relay))
        relay.target = Neighbour.address(77)
        #expect(node.hear(.user(relay.encoded())).isEmpty)
        relay.target = Neighbour.address(2)
        relay.payload = [UInt8](hex: Captured.prune)
        #expect(node.hear(.user(relay.encoded())).isEmpty)
        relay.payload = []
        #expect(node.hear(.user(relay.encoded())).isEmpty)
        #expect(node.core.statistics.ignored == 3)
        _ = node.hear("0981a8446573744164647205")
        #expect(node.core.statistics.malformed == 1)
    }

    @Test(
        "a node sends its Serf query response directly and through the requested number of relays, up to five",
        arguments: [0, 2, 255]
    )
    func own(factor: UInt8) throws {
        var node = Neighbour(agents: Array(10..<20), hasKeys: true)
        var query = SerfQuery()
        query.name = "uptime"
        query.sourceNode = "s10"
        query.address = Neighbour.address(10).bytes
        query.port = 7_946
        query.flags = SerfQuery.noBroadcastFlag | SerfQuery.acknowledgeFlag
        query.relayFactor = factor
        let sent = node.hear(.user(query.encoded()))
        let direct = try #require(sent.first)
        #expect(direct.to == Neighbour.address(10))
        let relays = try sent.dropFirst().map { try SerfRelay(payload: [UInt8](hex: $0.hex)) }
        #expect(relays.count == min(Int(factor), 5))
        #expect(relays.allSatisfy { $0.payload.hex == direct.hex && $0.target == direct.to && $0.targetName == "s10" })
        #expect(Set(sent.map(\.to)).count == sent.count)
    }
}
