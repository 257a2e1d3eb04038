import NIOCore
import Testing

@testable import Gossip

@Suite("Suspicion")
struct SuspicionTests {
    private let start = NIODeadline.uptimeNanoseconds(0)

    @Test("in a five-node LAN cluster, a second accuser cuts the timeout for a suspected member from 6 s to 1.5 s")
    func confirmation() {
        var suspicion = Suspicion(from: "a", members: 5, profile: .lan, now: self.start)
        #expect(suspicion.deadline(witnesses: 3) - self.start == .milliseconds(6_000))
        let isNew = suspicion.confirm(from: "b")
        #expect(isNew)
        #expect(suspicion.deadline(witnesses: 2) - self.start == .milliseconds(1_500))
    }

    @Test("each member can confirm a suspicion only once, and the original accuser cannot confirm it")
    func same() {
        var suspicion = Suspicion(from: "a", members: 9, profile: .wan, now: self.start)
        let isOwn = suspicion.confirm(from: "a")
        #expect(!isOwn)
        let isNew = suspicion.confirm(from: "b")
        #expect(isNew)
        let isSecond = suspicion.confirm(from: "b")
        #expect(!isSecond)
        #expect(suspicion.confirmations == 1)
    }

    @Test("the timeout for a suspected member falls logarithmically with each confirmation, as in memberlist")
    func logarithm() {
        var suspicion = Suspicion(from: "a", members: 9, profile: .wan, now: self.start)
        // The minimum is 15 s and the maximum 90 s, so c confirmations give 90 - 75 × ln(c + 1) / ln 4.
        let expected = [90.0, 52.5, 30.564, 15.0]
        for (index, seconds) in expected.enumerated() {
            if index > 0 { _ = suspicion.confirm(from: "c\(index)") }
            let timeout = suspicion.deadline(witnesses: 8) - self.start
            #expect(abs(Double(timeout.nanoseconds) / 1e9 - seconds) < 0.01)
        }
    }

    @Test("a suspicion has the shortest timeout when no other member could confirm it")
    func nobody() {
        let suspicion = Suspicion(from: "a", members: 3, profile: .lan, now: self.start)
        #expect(suspicion.deadline(witnesses: 0) - self.start == .milliseconds(1_500))
        let pair = Suspicion(from: "a", members: 2, profile: .lan, now: self.start)
        #expect(pair.deadline(witnesses: 5) - self.start == .milliseconds(1_500))
    }
}

@Suite("A node that has stalled")
struct HoldUpTests {
    private let start = NIODeadline.uptimeNanoseconds(1_000_000_000_000)
    private let address = NodeAddress(bytes: [10, 0, 0, 2], port: 7_946)!

    private func accused(_ core: inout GossipCore, _ name: String, at now: NIODeadline) {
        let alive = Alive(
            incarnation: 1,
            node: name,
            address: [10, 0, 0, 2],
            port: 7_946,
            versions: VersionVector.own.bytes
        )
        let accusation = Accusation(incarnation: 1, node: name, from: "third")
        let parts = [GossipMessage.alive(alive).encoded(), GossipMessage.suspect(accusation).encoded()]
        _ = core.onPacket(PacketCodec.encode(parts, withCRC: false), from: self.address, now: now)
    }

    @Test("if a node's process pauses, the timeouts of members that it already suspected are extended by the pause")
    func postponed() throws {
        var core = GossipCore(
            .init(
                name: "me",
                address: NodeAddress(bytes: [10, 0, 0, 1], port: 7_946)!,
                bootEpoch: 1,
                incarnation: 1,
                randomSeed: 1
            ),
            now: self.start
        )
        core.hasMergedPeerState = true
        self.accused(&core, "before", at: self.start)
        let end = self.start + .seconds(20)
        // Packets that arrived during the stall are read before the timer fires.
        self.accused(&core, "after", at: end)
        let due = core.nextDeadline
        _ = core.onTimer(now: end)
        #expect(core.statistics.starvations == 1)
        #expect(core.suspicions["before"]?.start == self.start + (end - due))
        #expect(core.suspicions["after"]?.start == end)
    }

    @Test("a suspected node sends its refutation without waiting for a gossip round, but at most once every 10 ms")
    func refutesAtOnce() throws {
        let own = try #require(NodeAddress(bytes: [10, 0, 0, 1], port: 7_946))
        var core = GossipCore(
            .init(name: "me", address: own, bootEpoch: 1, incarnation: 1, randomSeed: 1),
            now: self.start
        )
        core.hasMergedPeerState = true
        self.accused(&core, "peer", at: self.start)
        #expect(core.lastRound == self.start)
        let accuse = { (core: inout GossipCore, milliseconds: Int64) in
            let accusation = Accusation(incarnation: core.incarnation, node: "me", from: "peer")
            let packet = PacketCodec.encode([GossipMessage.suspect(accusation).encoded()], withCRC: false)
            let directives = core.onPacket(
                packet,
                from: self.address,
                now: self.start + .milliseconds(milliseconds)
            )
            return directives.count { if case .send = $0 { true } else { false } }
        }
        #expect(accuse(&core, 1) == 1)
        #expect(accuse(&core, 2) == 0)
        #expect(core.nextDeadline == self.start + .milliseconds(11))
    }
}

@Suite("Suspicion of a member that refutes")
struct RefutedSuspicionTests {
    @Test(
        "accusing a suspected member at a higher incarnation starts a new suspicion instead of confirming the old one"
    )
    func restarted() throws {
        let start = NIODeadline.uptimeNanoseconds(1_000_000_000_000)
        let address = try #require(NodeAddress(bytes: [10, 0, 0, 1], port: 7_946))
        let settings = GossipCore.Settings(name: "me", address: address, bootEpoch: 1, incarnation: 1, randomSeed: 1)
        var core = GossipCore(settings, now: start)
        core.hasMergedPeerState = true
        let feed = { (message: GossipMessage, milliseconds: Int64) in
            let packet = PacketCodec.encode([message.encoded()], withCRC: false)
            _ = core.onPacket(packet, from: address, now: start + .milliseconds(milliseconds))
        }
        let alive = Alive(
            incarnation: 4,
            node: "peer",
            address: [10, 0, 0, 2],
            port: 7_946,
            versions: VersionVector.own.bytes
        )
        feed(.alive(alive), 0)
        feed(.suspect(Accusation(incarnation: 4, node: "peer", from: "a")), 10)
        feed(.suspect(Accusation(incarnation: 5, node: "peer", from: "b")), 1_400)
        #expect(core.suspicions["peer"]?.accusers == ["b"])
        #expect(core.suspicions["peer"]?.start == start + .milliseconds(1_400))
        #expect(core.peers["peer"]?.incarnation == 5)
    }
}

@Suite("Broadcast queue")
struct BroadcastQueueTests {
    private func bytes(_ count: Int, _ value: UInt8) -> [UInt8] { [UInt8](repeating: value, count: count) }

    @Test("a new gossip broadcast about a member replaces the queued broadcast about that member")
    func replace() {
        var queue = BroadcastQueue()
        queue.enqueue(.member("a"), self.bytes(10, 1))
        queue.enqueue(.member("a"), self.bytes(10, 2))
        let taken = queue.take(budget: 1_000, countMax: 9, transmissionsMax: 5)
        #expect(taken == [self.bytes(10, 2)])
    }

    @Test(
        "a new gossip broadcast replaces a queued broadcast about the same member, regardless of its send count"
    )
    func replaceOneOfMany() {
        var queue = BroadcastQueue()
        for index in 0..<60 {
            queue.enqueue(.member("m\(index)"), self.bytes(10 + index % 7, UInt8(index)))
            _ = queue.take(budget: 60, countMax: 3, transmissionsMax: 100)
        }
        for index in 0..<60 { queue.enqueue(.member("m\(index)"), self.bytes(10 + index % 5, UInt8(100 + index))) }
        #expect(queue.count == 60)
        let taken = queue.take(budget: 10_000, countMax: 99, transmissionsMax: 1)
        #expect(taken.map { $0[0] }.sorted() == (100..<160).map { UInt8($0) })
        #expect(queue.isEmpty && !queue.contains(.member("m7")))
    }

    @Test("after random operations, the gossip broadcast queue has the same order as a sorted list")
    func model() {
        struct Entry {
            let name: Int
            let bytes: [UInt8]
            let number: Int
            var transmissions = 0
            var rank: (Int, Int, Int) { (self.transmissions, -self.bytes.count, -self.number) }
        }
        var generator = SeededGenerator(seed: 1)
        var queue = BroadcastQueue()
        var model: [Entry] = []
        for number in 0..<4_000 {
            let name = Int.random(in: 0..<40, using: &generator)
            let bytes = self.bytes(Int.random(in: 10...30, using: &generator), UInt8(number & 0xff))
            queue.enqueue(.member("m\(name)"), bytes)
            model.removeAll { $0.name == name }
            model.append(Entry(name: name, bytes: bytes, number: number))
            guard number % 3 == 0 else { continue }
            let countMax = Int.random(in: 1...6, using: &generator)
            model.sort { $0.rank < $1.rank }
            let taken = queue.take(budget: 10_000, countMax: countMax, transmissionsMax: 4)
            #expect(taken == model.prefix(countMax).map(\.bytes))
            for index in model.indices.prefix(countMax) { model[index].transmissions += 1 }
            model.removeAll { $0.transmissions == 4 }
            #expect(queue.count == model.count)
        }
    }

    @Test("membership broadcasts are sent before Serf intents, ordered by fewest sends, then longest, then newest")
    func order() {
        var queue = BroadcastQueue()
        queue.enqueue(.member("sent"), self.bytes(30, 0))
        _ = queue.take(budget: 1_000, countMax: 9, transmissionsMax: 5)
        queue.enqueue(.intent("i"), self.bytes(40, 1))
        queue.enqueue(.member("short"), self.bytes(10, 2))
        queue.enqueue(.member("long"), self.bytes(20, 3))
        queue.enqueue(.member("newer"), self.bytes(10, 4))
        let taken = queue.take(budget: 1_000, countMax: 9, transmissionsMax: 5)
        #expect(taken.map { $0[0] } == [3, 4, 2, 0, 1])
    }

    @Test("a gossip broadcast that does not fit into the packet stays queued, and a smaller one is sent")
    func budget() {
        var queue = BroadcastQueue()
        queue.enqueue(.member("big"), self.bytes(100, 1))
        queue.enqueue(.member("small"), self.bytes(10, 2))
        let taken = queue.take(budget: 50, countMax: 9, transmissionsMax: 1)
        #expect(taken.map { $0[0] } == [2])
        #expect(queue.count == 1)
    }

    @Test("a gossip broadcast leaves the queue once it has been sent the maximum number of times")
    func limit() {
        var queue = BroadcastQueue()
        queue.enqueue(.member("a"), self.bytes(10, 1))
        for _ in 0..<3 {
            let taken = queue.take(budget: 99, countMax: 9, transmissionsMax: 3)
            #expect(taken.count == 1)
        }
        #expect(queue.isEmpty)
    }

    @Test("a gossip round sends every queued broadcast once, in as many packets as necessary")
    func round() {
        var queue = BroadcastQueue()
        for index in 0..<300 { queue.enqueue(.member("m\(index)"), self.bytes(20, UInt8(index & 0xff))) }
        let packets = queue.takeRound(packetBudget: 1_393, packetsMax: 16, transmissionsMax: 2)
        #expect(packets.reduce(0) { $0 + $1.count } == 300)
        #expect(packets.allSatisfy { $0.count <= PacketCodec.partsMax })
        #expect(queue.count == 300)
        _ = queue.takeRound(packetBudget: 1_393, packetsMax: 16, transmissionsMax: 2)
        #expect(queue.isEmpty)
    }

    @Test("the gossip broadcast queue never holds more entries than its limit")
    func bounded() {
        var queue = BroadcastQueue(countMax: 10)
        for index in 0..<100 { queue.enqueue(.member("\(index)"), [1]) }
        #expect(queue.count == 10)
    }
}
