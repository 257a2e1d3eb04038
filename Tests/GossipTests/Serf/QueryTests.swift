import NIOCore
import Testing

@testable import Gossip

/// Tests how the core handles queries and events, on one node and in simulated clusters.
@Suite("Queries in a cluster")
struct QueryTests {
    private static let start = NIODeadline.uptimeNanoseconds(1_000_000_000_000)
    private static let peerAddress = NodeAddress(bytes: [10, 0, 0, 2], port: 7_946)!

    /// A node that knows one member.
    private static func core(hasKeys: Bool = false, name: String = "me", packetBytesMax: Int = 1_400) -> GossipCore {
        var core = GossipCore(
            .init(
                name: name,
                address: NodeAddress(bytes: [10, 0, 0, 1], port: 7_946)!,
                bootEpoch: 50,
                incarnation: 100,
                packetBytesMax: packetBytesMax,
                allowsPublicAddresses: hasKeys,
                randomSeed: 1
            ),
            now: Self.start
        )
        let alive = Alive(
            incarnation: 1,
            node: "peer",
            address: [10, 0, 0, 2],
            port: 7_946,
            meta: SerfTags.encode([:]),
            versions: [1, 5, 2, 2, 5, 5]
        )
        _ = Self.feed(&core, .alive(alive), after: .zero)
        return core
    }

    /// Delivers a message to the core, and runs the gossip round that follows.
    private static func feed(
        _ core: inout GossipCore,
        _ message: GossipMessage,
        after delay: TimeAmount = .milliseconds(1)
    ) -> [Directive] {
        let packet = PacketCodec.encode([message.encoded()], withCRC: false)
        let now = core.now + delay
        return core.onPacket(packet, from: Self.peerAddress, now: now)
            + core.onTimer(now: now + GossipProfile.roundIntervalMin)
    }

    /// The payloads and destinations of the user messages that the directives send.
    private static func sent(_ directives: [Directive]) -> [(payload: [UInt8], to: NodeAddress)] {
        directives.flatMap { directive -> [(payload: [UInt8], to: NodeAddress)] in
            guard case .send(let bytes, let target) = directive, let packet = try? PacketCodec.decode(bytes) else {
                return []
            }
            return packet.messages.compactMap { message in
                if case .user(let payload) = message { (payload, target) } else { nil }
            }
        }
    }

    private static func query(
        _ name: String,
        id: UInt32 = 7,
        time: UInt64 = 3,
        address: [UInt8] = [10, 0, 0, 2],
        flags: UInt32 = 0,
        payload: [UInt8] = []
    ) -> SerfQuery {
        var query = SerfQuery()
        query.name = name
        query.id = id
        query.time = time
        query.address = address
        query.port = 7_946
        query.sourceNode = "peer"
        query.flags = flags
        query.timeoutNanoseconds = 2_000_000_000
        query.payload = payload
        return query
    }

    private static func message(_ query: SerfQuery) -> GossipMessage { .user(query.encoded()) }

    // MARK: Forwarding

    @Test("a Serf query with an unknown name is forwarded once and gets no response")
    func unknown() {
        var core = Self.core()
        let query = Self.query("uptime")
        let sent = Self.sent(Self.feed(&core, Self.message(query)))
        #expect(sent.map(\.payload) == [query.encoded()])
        let queued = core.queue.count
        _ = Self.feed(&core, Self.message(query))
        #expect(core.queue.count <= queued)
        #expect(core.statistics.malformed == 0 && core.statistics.ignored == 0)
    }

    @Test("a Serf query's flags can suppress forwarding and request an acknowledgement")
    func flags() throws {
        var core = Self.core()
        let flags = SerfQuery.noBroadcastFlag | SerfQuery.acknowledgeFlag
        let sent = Self.sent(Self.feed(&core, Self.message(Self.query("uptime", flags: flags))))
        #expect(sent.map(\.to) == [Self.peerAddress])
        let response = try SerfQueryResponse(payload: #require(sent.first).payload)
        #expect(response.isAcknowledgement)
        #expect((response.time, response.id, response.from) == (3, 7, "me"))
    }

    @Test("without a cluster key, a node responds to a Serf query only if the reply address belongs to another member")
    func reflection() {
        let flags = SerfQuery.noBroadcastFlag | SerfQuery.acknowledgeFlag
        var open = Self.core()
        for (id, address) in [[10, 0, 0, 9], [8, 8, 8, 8], [0, 0, 0, 0], [10, 0, 0, 1], []].enumerated() {
            let query = Self.query("_serf_list-keys", id: UInt32(id), address: address.map(UInt8.init), flags: flags)
            #expect(Self.sent(Self.feed(&open, Self.message(query))).isEmpty, "\(address)")
        }
        var closed = Self.core(hasKeys: true)
        let query = Self.query("uptime", address: [8, 8, 8, 8], flags: flags)
        #expect(Self.sent(Self.feed(&closed, Self.message(query))).count == 1)
    }

    @Test("a node forwards a Serf user event once and unchanged")
    func event() throws {
        let packet = try #require(GoldenPacket.datagrams.first { $0.id == "user-serf-event" })
        let message = try #require(try PacketCodec.decode(packet.bytes).messages.first)
        guard case .user(let payload) = message else { return }
        var core = Self.core()
        #expect(Self.sent(Self.feed(&core, message)).map(\.payload) == [payload])
        let queued = core.queue.count
        _ = Self.feed(&core, message)
        #expect(core.queue.count <= queued)
        // An event with the same time and another payload is a new event.
        var other = payload
        other[other.count - 1] ^= 1
        let passedOn = Self.sent(Self.feed(&core, .user(other))).map(\.payload)
        #expect(passedOn.contains(other))
    }

    @Test("a Serf query that is too large for a gossip packet is not forwarded")
    func large() {
        var core = Self.core(packetBytesMax: 1_000)
        let query = Self.query("big", payload: [UInt8](repeating: 1, count: 1_200))
        #expect(Self.sent(Self.feed(&core, Self.message(query))).isEmpty)
        #expect(!core.queue.contains(.query(time: 3, id: 7)))
        let fits = Self.query("fits", id: 8, payload: [UInt8](repeating: 1, count: 820))
        #expect(Self.sent(Self.feed(&core, Self.message(fits))).count == 1)
    }

    @Test("a node forwards at most 64 Serf events or queries per second", arguments: [3, 4])
    func flood(type: UInt8) {
        var core = Self.core()
        let message = { (id: Int) -> [UInt8] in
            var query = Self.query("flood", id: UInt32(id), time: UInt64(100 + id / 16))
            query.flags = 0
            let payload = query.encoded()
            return GossipMessage.user([type] + payload.dropFirst()).encoded()
        }
        let packet = { (ids: Range<Int>) in PacketCodec.encode(ids.map(message), withCRC: false) }
        core.queue.removeAll()
        let now = core.now
        _ = core.onPacket(packet(0..<100), from: Self.peerAddress, now: now)
        #expect(core.queue.count == 64)
        #expect(core.statistics.ignored == 36)
        // The messages that were dropped are not marked as seen.
        _ = core.onPacket(packet(60..<100), from: Self.peerAddress, now: now + .seconds(1))
        #expect(core.queue.count == 100)
        #expect(core.statistics.ignored == 36)
    }

    @Test("without a cluster key, at most eight Serf queries a second are acknowledged", arguments: [false, true])
    func responses(hasKeys: Bool) {
        var core = Self.core(hasKeys: hasKeys)
        let packet = { (ids: Range<UInt32>) in
            let flags = SerfQuery.acknowledgeFlag | SerfQuery.noBroadcastFlag
            return PacketCodec.encode(
                ids.map { Self.message(Self.query("uptime", id: $0, flags: flags)).encoded() },
                withCRC: false
            )
        }
        let now = core.now
        var sent = Self.sent(core.onPacket(packet(0..<12), from: Self.peerAddress, now: now))
        #expect(sent.count == (hasKeys ? 12 : 8))
        #expect(core.statistics.unanswered == (hasKeys ? 0 : 4))
        sent = Self.sent(core.onPacket(packet(20..<22), from: Self.peerAddress, now: now + .seconds(1)))
        #expect(sent.count == 2)
    }

    @Test("a Serf intent with an implausible Lamport time is ignored, so that the node's clock cannot overflow")
    func madeUpIntents() {
        for time in [UInt64.max, UInt64.max / 2 + 1] {
            var core = Self.core()
            let intent = SerfIntent(kind: .leave, node: "peer", time: time)
            #expect(Self.sent(Self.feed(&core, .user(intent.encoded()))).isEmpty)
            #expect(core.statistics.ignored == 1)
            core.witness(userState: SerfClocks(members: time).userState)
            #expect(core.lamportTime == 0)
            #expect(
                Self.sent(Self.feed(&core, .user(SerfIntent(kind: .leave, node: "peer", time: 5).encoded()))).count
                    == 1
            )
        }
        var core = Self.core()
        core.witness(userState: SerfClocks(members: UInt64.max / 2).userState)
        core.broadcastIntent(.leave)
        #expect(core.lamportTime == UInt64.max / 2)
    }

    @Test("malformed Serf queries, responses and events are counted in the gossip statistics")
    func malformed() {
        var core = Self.core()
        for payload in [[4], [4, 0xff], [5, 0x81], [3, 0xc1]] as [[UInt8]] { _ = Self.feed(&core, .user(payload)) }
        #expect(core.statistics.malformed == 4)
    }

    // MARK: Responding

    @Test("the outcome of a Serf key operation is sent to the querying node only if the query has not timed out")
    func keys() throws {
        var core = Self.core(hasKeys: true)
        let operation = KeyOperation.add(CapturedKeys.new)
        let query = Self.query(operation.queryName, payload: operation.payload)
        let requests = Self.feed(&core, Self.message(query)).compactMap { directive -> KeyQuery? in
            if case .serf(.keys(operation, let source)) = directive { source } else { nil }
        }
        let source = try #require(requests.first)
        let ring = KeyRing(CapturedKeys.new)
        let now = core.now
        for (outcome, refusal) in [
            (Result<KeyRing, KeyRefusal>.success(ring), nil), (.failure(KeyRefusal("disk full")), "disk full"),
        ] {
            let sent = Self.sent(core.onKeys(operation, outcome, for: source, now: now))
            #expect(sent.map(\.to) == [Self.peerAddress])
            let response = try SerfQueryResponse(payload: #require(sent.first).payload)
            #expect((response.time, response.id, response.from) == (3, 7, "me"))
            #expect(KeyResponse(payload: response.payload).refusal == refusal)
        }
        let late = core.onKeys(operation, .success(ring), for: source, now: now + .seconds(3))
        #expect(Self.sent(late).isEmpty)
    }

    @Test("a Serf key query with a key of the wrong length is refused with an explanation")
    func length() throws {
        var core = Self.core(hasKeys: true)
        var query = try SerfQuery(payload: [UInt8](hex: CapturedKeys.shortKeyQuery))
        query.address = [10, 0, 0, 2]
        query.flags = SerfQuery.noBroadcastFlag
        let sent = Self.sent(Self.feed(&core, Self.message(query)))
        let response = try SerfQueryResponse(payload: #require(sent.first).payload)
        #expect(KeyResponse(payload: response.payload).refusal == "a key must be 16, 24 or 32 bytes long")
    }

    @Test("a key list that is too long for a Serf response is truncated, and the response says so")
    func truncated() throws {
        var ring = KeyRing(CapturedKeys.old)
        for byte in 1..<UInt8(KeyRing.countMax) {
            try ring.add(#require(KeyRing.Key(bytes: [UInt8](repeating: byte, count: 32))))
        }
        for (name, packet, count) in [("me", 1_400, 16), (String(repeating: "n", count: 255), 1_000, 11)] {
            var core = Self.core(hasKeys: true, name: name, packetBytesMax: packet)
            let source = KeyQuery(
                query: Self.query("_serf_list-keys"),
                requester: Self.peerAddress,
                deadline: core.now + .seconds(1)
            )
            let now = core.now
            let directives = core.onKeys(.list, .success(ring), for: source, now: now)
            guard case .send(let bytes, _)? = directives.first else {
                Issue.record("no answer")
                return
            }
            #expect(bytes.count <= packet)
            let payload = try #require(Self.sent(directives).first).payload
            #expect(payload.count <= SerfQuery.bytesMax)
            let response = KeyResponse(payload: try SerfQueryResponse(payload: payload).payload)
            #expect(response.keys.count == count)
            #expect(response.remark.contains("truncated") == (count < 16))
        }
    }

    // MARK: Sending queries

    /// Makes every node of a simulated cluster respond to key queries, as its shell would.
    private static func respondToQueries(_ simulation: Simulation, refusing: Set<String> = []) {
        for node in simulation.nodes where node.isUp {
            while case .keys(let operation, let source)? = node.serf.first {
                node.serf.removeFirst()
                let outcome: Result<KeyRing, KeyRefusal> =
                    refusing.contains(node.name) ? .failure(KeyRefusal("no")) : .success(KeyRing(CapturedKeys.old))
                simulation.drive(node) { $0.onKeys(operation, outcome, for: source, now: $1) }
            }
        }
    }

    private static func runQuery(
        _ simulation: Simulation,
        refusing: Set<String> = []
    ) -> (responses: [String: KeyResponse], unresponsive: [String])? {
        let requester = simulation.nodes[0]
        simulation.drive(requester) { $0.startQuery(.list, now: $1) }
        var outcome: (responses: [String: KeyResponse], unresponsive: [String])?
        simulation.run(
            until: {
                Self.respondToQueries(simulation, refusing: refusing)
                if case .queryFinished(let responses, let unresponsive)? = requester.serf.first {
                    requester.serf.removeFirst()
                    outcome = (responses, unresponsive)
                }
                return outcome != nil
            },
            atMost: .seconds(10)
        )
        return outcome
    }

    @Test("every member responds to a Serf query, in small and large clusters", arguments: [2, 5, 16, 40])
    func everyone(count: Int) throws {
        let simulation = Simulation(seed: UInt64(count))
        #expect(simulation.startCluster(count))
        for _ in 0..<3 {
            let start = simulation.now
            let outcome = try #require(Self.runQuery(simulation, refusing: ["n2"]))
            #expect(outcome.unresponsive == [])
            #expect(Set(outcome.responses.keys) == Set((2...count).map { "n\($0)" }))
            #expect(outcome.responses["n2"]?.refusal == "no")
            #expect(outcome.responses.values.count { $0.refusal == nil } == count - 2)
            #expect(simulation.now - start < (count <= 16 ? .milliseconds(200) : .seconds(3)))
        }
    }

    @Test("every member responds to a Serf query despite 30% packet loss", arguments: [1, 2, 3, 4, 5, 6, 7, 8])
    func loss(seed: UInt64) throws {
        let simulation = Simulation(seed: seed)
        #expect(simulation.startCluster(8))
        simulation.faultProfile.loss = 0.3
        let outcome = try #require(Self.runQuery(simulation))
        #expect(outcome.unresponsive == [])
    }

    @Test("a Serf query lists a live member that does not answer as unresponsive, but skips members known to be dead")
    func unresponsiveMember() throws {
        let simulation = Simulation(seed: 3)
        #expect(simulation.startCluster(4))
        simulation.crash(simulation.nodes[3])
        let isDead = { simulation.nodes[0].core.members.contains { $0.name == "n4" && $0.state == .dead } }
        #expect(simulation.run(until: isDead, atMost: .seconds(10)))
        #expect(try #require(Self.runQuery(simulation)).unresponsive == [])
        simulation.pause(simulation.nodes[2], for: .seconds(60))
        let outcome = try #require(Self.runQuery(simulation))
        #expect(outcome.unresponsive == ["n3"])
        #expect(Set(outcome.responses.keys) == ["n2"])
    }

    @Test("a Serf query on a node without peers completes with no responses")
    func alone() throws {
        let simulation = Simulation(seed: 1)
        simulation.add("n1", at: 1)
        let outcome = try #require(Self.runQuery(simulation))
        #expect(outcome.responses.isEmpty && outcome.unresponsive.isEmpty)
    }

    @Test("a Serf query on a node that is leaving completes at once")
    func leaving() throws {
        var core = Self.core(hasKeys: true)
        let now = core.now
        _ = core.leave(now: now)
        #expect(core.startQuery(.list, now: now) == [.serf(.queryFinished([:], unresponsive: []))])
        #expect(core.serf.running == nil)
    }

    @Test("a joining node adopts the cluster's Lamport clock for Serf queries")
    func clock() throws {
        let simulation = Simulation(seed: 4)
        #expect(simulation.startCluster(2))
        for node in simulation.nodes { node.core.serf.queries.witness(clock: 5_000) }
        let late = simulation.add("n3", at: 3, seeds: ["n1"])
        #expect(simulation.run(until: { simulation.isConverged }, atMost: .seconds(10)))
        #expect(late.core.serf.queries.clock == 5_000)
    }

    @Test("a node collecting responses to its Serf query ignores acks, non-members and responses to other queries")
    func outsiders() throws {
        var core = Self.core(hasKeys: true)
        let now = core.now
        let requests = Self.sent(core.startQuery(.list, now: now) + core.onTimer(now: now + .milliseconds(20)))
        let query = try SerfQuery(payload: #require(requests.first).payload)
        #expect(query.name == "_serf_list-keys" && query.sourceNode == "me")
        let response = KeyResponse(KeyRing(CapturedKeys.old), to: .list)
        var outsider = SerfQueryResponse(to: query, from: "stranger", payload: response.encoded())
        _ = Self.feed(&core, .user(outsider.encoded()))
        outsider = SerfQueryResponse(to: query, from: "peer", payload: response.encoded())
        outsider.id ^= 1
        _ = Self.feed(&core, .user(outsider.encoded()))
        let acknowledgement = SerfQueryResponse(to: query, from: "peer", flags: SerfQuery.acknowledgeFlag)
        _ = Self.feed(&core, .user(acknowledgement.encoded()))
        #expect(core.serf.running?.responses.isEmpty == true)
        let valid = SerfQueryResponse(to: query, from: "peer", payload: response.encoded())
        let directives = Self.feed(&core, .user(valid.encoded()))
        #expect(directives.contains(.serf(.queryFinished(["peer": response], unresponsive: []))))
        #expect(core.serf.running == nil)
        // When the node's own query is gossiped back to it, it is not handled again.
        #expect(!Self.feed(&core, Self.message(query)).contains { if case .serf = $0 { true } else { false } })
    }
}
