import Gossip
import LocalBroker
import Logging
import NIOCore
import TestSupport
import Testing

@testable import Cluster
@testable import DunlinClusterCore
@testable import DunlinStorage

/// Tests replication between whole nodes, over sockets.
@Suite("Nodes with replicas", .serialized)
struct ReplicationTests {
    /// A node with its storage.
    private struct ReplicatingNode {
        let node: TestNode
        let storage: MemoryStorage

        var name: String { self.node.name }

        /// The members that have an in-sync replica of this node's storage.
        func replicaNodes() async -> [String] {
            await self.node.cluster.status().replicas?.replicaNodes.filter(\.isInSync).map(\.name) ?? []
        }

        func store(of primary: String) async throws -> ReplicaStore? {
            let cluster = self.node.cluster
            return try await cluster.loop.submit {
                cluster.state.value.failover.hostedReplicas?.stores.first { $0.primary == primary }
            }.get()
        }

        /// Whether this node has a complete replica that equals another node's current storage.
        func hasReplica(of primary: ReplicatingNode) async throws -> Bool {
            guard let store = try await self.store(of: primary.name) else { return false }
            let replica = await store.inspect { replicas in
                replicas.best?.header.isComplete == true ? replicas.best?.storage : nil
            }
            guard let replica else { return false }
            return try await replica.replicatedValues() == primary.storage.replicatedValues()
        }
    }

    /// Blocks a replica store until `end` is called.
    private struct Hold {
        private let more = AsyncStream.makeStream(of: Void.self)
        private let task: Task<Void, Never>

        init(_ store: ReplicaStore) async {
            let begun = AsyncStream.makeStream(of: Void.self)
            self.task = Task { [more] in
                await store.inspect { _ in
                    begun.continuation.finish()
                    for await _ in more.stream {}
                }
            }
            for await _ in begun.stream {}
        }

        func end() async {
            self.more.continuation.finish()
            await self.task.value
        }
    }

    private func start(
        _ names: [String],
        credentials: LinkCredentials = .none,
        log: LogLines? = nil
    ) async throws -> [ReplicatingNode] {
        var keepers: [ReplicatingNode] = []
        for name in names {
            let storage = MemoryStorage()
            let node = try await TestNode.start(
                name,
                seed: keepers.first?.node,
                storage: .custom(storage),
                replicas: ReplicaConfiguration(count: 1),
                credentials: credentials,
                log: keepers.isEmpty ? log : nil
            )
            keepers.append(ReplicatingNode(node: node, storage: storage))
        }
        for keeper in keepers { #expect(try await eventually { await keeper.replicaNodes().count == 1 }) }
        return keepers
    }

    /// Publishes to persistent sessions, some of them offline. Returns when all messages are acknowledged.
    ///
    /// - Parameter disturb: called periodically while some messages may still be unacknowledged.
    private func load(
        _ node: TestNode,
        seed: UInt64,
        count: Int = 200,
        disturb: () async -> Void = {}
    ) async throws {
        var random = SplitMix64(seed: seed)
        var subscribers: [AcknowledgingClient] = []
        for number in 0..<4 {
            let client = try await node.connect("s\(number)", isClean: false)
            #expect(try await client.subscribe("t/\(number % 3)/#", qos: UInt8(1 + number % 2)))
            if Bool.random(using: &random) { try await client.close() } else { subscribers.append(client) }
        }
        let publisher = try await node.connect("p", isClean: false)
        for number in 0..<count {
            let topic = "t/\(Int.random(in: 0...3, using: &random))/x"
            publisher.publish(topic, "\(seed) \(number)", qos: .random(in: 1...2, using: &random))
            guard number % 200 == 199 else { continue }
            #expect(try await eventually { publisher.completed >= number - 100 })
            await disturb()
        }
        #expect(try await eventually { publisher.completed == count })
        for client in subscribers + [publisher] { try await client.close() }
    }

    /// Creates a persistent session whose client is offline, so that messages are stored for it.
    private func leaveSession(at node: TestNode) async throws {
        let subscriber = try await node.connect("away", isClean: false)
        #expect(try await subscriber.subscribe("t", qos: 1))
        try await subscriber.close()
    }

    @Test("a replica equals its primary's storage, even after connection resets", arguments: [false, true])
    func equality(isProtected: Bool) async throws {
        let key = try #require(KeyRing.Key(bytes: Array(0..<32)))
        let credentials = isProtected ? try LinkCredentials(keys: KeyRing(key)) : .none
        let nodes = try await self.start(["a", "b"], credentials: credentials)
        try await self.load(nodes[0].node, seed: 1)
        #expect(try await eventually { try await nodes[1].hasReplica(of: nodes[0]) })
        try await self.load(nodes[0].node, seed: 2, count: 1_000) { nodes[1].node.proxy.dropConnections() }
        #expect(try await eventually { await nodes[0].replicaNodes() == ["b"] })
        #expect(try await eventually { try await nodes[1].hasReplica(of: nodes[0]) })
        for keeper in nodes { await keeper.node.stop() }
    }

    @Test(
        "a replica can no longer be promoted once its node learns that the primary now replicates to another node",
        arguments: [true, false]
    )
    func formerReplicaNode(isConnected: Bool) async throws {
        let nodes = try await self.start(["a", "b"])
        try await self.leaveSession(at: nodes[0].node)
        #expect(try await eventually { try await nodes[1].hasReplica(of: nodes[0]) })
        let (primary, replicaNode) = (nodes[0].node.cluster, nodes[1].node.cluster)
        let reported = try await primary.loop.submit {
            ["b", "c"].map { primary.state.value.replication?.replicated(elsewhereThan: $0) }
        }.get()
        #expect(reported[0] == .some(nil))
        let batch = try #require(reported[1] ?? nil)
        func report(_ batch: UInt64, later: UInt64 = 0, continues: Bool = false) async throws -> [String] {
            try await replicaNode.loop.submit {
                let hub = replicaNode.state.value.hub
                let epoch = (hub.peers["a"]?.epoch ?? 0) + later
                replicaNode.state.value.failover.hostedReplicas?.noteOtherReplicaNode(
                    of: NodeID(name: "a", epoch: epoch),
                    resumesSessions: continues,
                    batch
                )
                return replicaNode.state.value.failover.hostedReplicas?.replicatedPrimaries.map(\.name) ?? []
            }.get()
        }
        // The report is ignored, because this node is still the primary's replica node.
        #expect(try await report(batch) == ["a"])
        if isConnected {
            // A report from a later process of the primary does not affect this replica if that process started empty.
            // It does affect the replica if the process resumed the same storage, even while the previous process still
            // appears to be connected, as after a power loss.
            #expect(try await report(batch, later: 1) == ["a"])
            #expect(
                try await eventually {
                    // The primary may have stored further batches meanwhile.
                    let batch = try await primary.loop.submit {
                        primary.state.value.replication?.replicated(elsewhereThan: "c")
                    }.get()
                    return try await report((batch ?? nil) ?? 0, later: 1, continues: true).isEmpty
                }
            )
        } else {
            try await primary.loop.submit { primary.state.value.replication?.stop() }.get()
            let isOutdated = try await eventually {
                // The replica may have batches whose confirmations had not reached the primary.
                let held = try await replicaNode.loop.submit {
                    replicaNode.state.value.failover.hostedReplicas?.batch(of: "a")
                }.get()
                return try await report(held ?? batch).isEmpty
            }
            #expect(isOutdated)
        }
        for keeper in nodes { await keeper.node.stop() }
    }

    @Test("while a node is detaching a replica from its primary, it refuses that primary's replication connections")
    func detached() async throws {
        let log = LogLines(level: .debug)
        let nodes = try await self.start(["a", "b"], log: log)
        let hold = await Hold(try #require(try await nodes[1].store(of: "a")))
        let replicaNode = nodes[1].node.cluster
        let ended = AsyncStream.makeStream(of: Int.self)
        try await replicaNode.loop.submit {
            let keeper = replicaNode.state.value.failover.hostedReplicas
            keeper?.detach("a") { _ in ended.continuation.yield(keeper?.stores.count ?? -1) }
        }.get()
        // The primary has reconnected and been refused.
        #expect(
            try await eventually { log.lines(with: "closing replication connection", "superseded").count > 1 }
        )
        await hold.end()
        #expect(await ended.stream.first { _ in true } == 0)
        #expect(try await eventually { try await nodes[1].hasReplica(of: nodes[0]) })
        for keeper in nodes { await keeper.node.stop() }
    }

    @Test("PUBACK is sent only when the replica node has the message")
    func acknowledged() async throws {
        let nodes = try await self.start(["a", "b"])
        try await self.leaveSession(at: nodes[0].node)
        let store = try #require(try await nodes[1].store(of: "a"))
        let hold = await Hold(store)
        let publisher = try await nodes[0].node.connect("p")
        publisher.publish("t", "x", qos: 1)
        #expect(try await eventually { try await !nodes[0].storage.read(.messages, after: nil, limit: 1).isEmpty })
        let completed = publisher.completed
        // On a very slow machine, the primary may have given up on the replica by now.
        if await nodes[0].replicaNodes() == ["b"] { #expect(completed == 0) }
        await hold.end()
        #expect(try await eventually { publisher.completed == 1 })
        #expect(try await eventually { try await nodes[1].hasReplica(of: nodes[0]) })
        for keeper in nodes { await keeper.node.stop() }
    }

    @Test("if its replica node is unresponsive for two seconds, a primary acknowledges without it and logs this once")
    func unresponsiveReplicaNode() async throws {
        let log = LogLines()
        let nodes = try await self.start(["a", "b"], log: log)
        try await self.leaveSession(at: nodes[0].node)
        let store = try #require(try await nodes[1].store(of: "a"))
        let hold = await Hold(store)
        let publisher = try await nodes[0].node.connect("p")
        for number in 0..<20 { publisher.publish("t", "\(number)", qos: 1) }
        #expect(try await eventually { publisher.completed == 20 })
        let status = try #require(await nodes[0].node.cluster.status().replicas)
        #expect(status.unsafeAcknowledgements == 20)
        #expect(log.lines(with: "no in-sync replica;").count == 1)
        await hold.end()
        #expect(try await eventually { await nodes[0].replicaNodes() == ["b"] })
        #expect(try await eventually { try await nodes[1].hasReplica(of: nodes[0]) })
        #expect(log.lines(with: "replica is in sync").count { !$0.contains("no in-sync replica;") } == 2)
        for keeper in nodes { await keeper.node.stop() }
    }

    @Test("another member replaces a replica node that dies, and every message is still acknowledged")
    func replacement() async throws {
        let nodes = try await self.start(["a", "b", "c"])
        let first = try #require(await nodes[0].replicaNodes().first)
        let dying = try #require(nodes.first { $0.name == first })
        let other = try #require(nodes.dropFirst().first { $0.name != first })
        var isAlive = true
        try await self.load(nodes[0].node, seed: 3, count: 1_000) {
            if isAlive { await dying.node.kill() }
            isAlive = false
        }
        #expect(try await eventually { await nodes[0].replicaNodes() == [other.name] })
        try await self.load(nodes[0].node, seed: 4)
        #expect(try await eventually { try await other.hasReplica(of: nodes[0]) })
        for keeper in [nodes[0], other] { await keeper.node.stop() }
    }

    @Test("a replica node that runs out of memory deletes the replica, and the primary chooses another member")
    func noSpace() async throws {
        let nodes = try await self.start(["a", "b", "c"])
        let first = try #require(await nodes[0].replicaNodes().first)
        let full = try #require(nodes.first { $0.name == first })
        let other = try #require(nodes.dropFirst().first { $0.name != first })
        let cluster = full.node.cluster
        try await cluster.loop.submit {
            cluster.state.value.failover.hostedReplicas?.spaceMonitor = ReplicaSpaceMonitor(always: .memoryShort)
        }.get()
        try await self.load(nodes[0].node, seed: 5)
        #expect(try await eventually { await nodes[0].replicaNodes() == [other.name] })
        #expect(try await eventually { try await other.hasReplica(of: nodes[0]) })
        #expect(try await eventually { try await full.store(of: "a")?.status == nil })
        for keeper in nodes { await keeper.node.stop() }
    }

    @Test("a replica that lacks a row is detected, logged by the primary and rebuilt")
    func difference() async throws {
        let log = LogLines()
        let nodes = try await self.start(["a", "b"], log: log)
        try await self.leaveSession(at: nodes[0].node)
        #expect(try await eventually { try await nodes[1].hasReplica(of: nodes[0]) })
        let store = try #require(try await nodes[1].store(of: "a"))
        let replica = try #require(await store.inspect { $0.best?.storage })
        // The session is not written again once its client's disconnection has been stored.
        var session: StoredValue?
        let hasLeft = try await eventually {
            session = try await replica.read(.sessions, after: nil, limit: 1).first
            guard case .session(let session) = session else { return false }
            return session.disconnectedAt != 0
        }
        #expect(hasLeft)
        try await replica.write([.delete(#require(session).key)], isDurable: false)
        #expect(try await eventually { log.contains("the replica differs from the primary") })
        #expect(try await eventually { await nodes[0].replicaNodes() == ["b"] })
        #expect(try await eventually { try await nodes[1].hasReplica(of: nodes[0]) })
        for keeper in nodes { await keeper.node.stop() }
    }

    @Test("a primary that is stopping sends its last batch to its replica node before it stops")
    func stop() async throws {
        let nodes = try await self.start(["a", "b"])
        try await self.load(nodes[0].node, seed: 6)
        _ = try await nodes[0].node.connect("open", isClean: false)
        await nodes[0].node.broker.closeClients()
        await nodes[0].node.cluster.stop()
        #expect(try await nodes[1].hasReplica(of: nodes[0]))
        for keeper in nodes { await keeper.node.stop() }
    }

    @Test("a node without replication refuses replication connections but accepts message links")
    func refusal() async throws {
        let node = try await RunningNode.start("b")
        let address = node.address
        try await node.meet("a", at: address)
        let decisions = try await node.run { _, hub in
            [LinkProtocol.replicationLane, LinkProtocol.messageLane].map { lane in
                let hello = LinkHello(lane: lane, origin: "a", originEpoch: 1, target: "b", targetEpoch: 1, stream: 1)
                return hub.admit(hello, link: IncomingLink(hub: hub, number: 0, source: .init(address))).0.decision
            }
        }
        #expect(decisions == [.wrongStream, .accepted])
        try await node.stop()
    }

    @Test("a node with replication disabled is not chosen as a replica node, and has no replica status or gossip tags")
    func off() async throws {
        let a = try await TestNode.start("a", storage: .custom(MemoryStorage()), replicas: .init(count: 1))
        let b = try await TestNode.start("b", seed: a, storage: .custom(MemoryStorage()))
        #expect(try await a.isLinked(to: 1))
        let status = await a.cluster.status().replicas
        #expect(status?.wanted == 1)
        #expect(status?.replicaNodes == [])
        #expect(await b.cluster.status().replicas == nil)
        #expect(b.cluster.replicaTags.isEmpty)
        for node in [a, b] { await node.stop() }
    }
}

extension Storage {
    func replicatedValues() async throws -> [StoredValue] {
        var all: [StoredValue] = []
        for table in ReplicatedChanges.tables {
            var key: StorageKey?
            repeat {
                let page = try await self.read(table, after: key, limit: 1_000)
                all += page.filter { value in
                    if case .setting(let setting) = value {
                        ReplicatedChanges.isReplicated(setting: setting.name)
                    } else {
                        true
                    }
                }
                key = page.last?.key
            } while key != nil
        }
        return all
    }
}
