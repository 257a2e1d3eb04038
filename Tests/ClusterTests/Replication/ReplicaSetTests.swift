import NIOCore
import TestSupport
import Testing

@testable import Cluster
@testable import DunlinClusterCore

@Suite("The replica nodes of a primary")
struct ReplicaSetTests {
    private static let start = NIODeadline.uptimeNanoseconds(0)

    /// A primary that has written four batches.
    private var replicaNodes = ReplicaSet(primary: .init(name: "a"), count: 1, stored: 4)

    /// Fills a member's replica with empty tables.
    @discardableResult
    private mutating func fill(
        _ name: String,
        generation: UInt64,
        batch: UInt64 = 4
    ) throws -> [ReplicaSet.Instruction] {
        let first = ReplicaPosition(generation: generation, batch: batch, page: 1)
        let last = ReplicaPosition(generation: generation, batch: batch, page: 2)
        _ = try self.replicaNodes.onResponse(.none(.noReplica), from: name, now: Self.start)
        _ = self.replicaNodes.onRead(ReplicaPage([]), generation: generation, now: Self.start)
        _ = try self.replicaNodes.onResponse(.replicated(first), from: name, now: Self.start)
        for _ in 1..<ReplicatedChanges.tables.count {
            _ = self.replicaNodes.onRead(ReplicaPage([]), generation: generation, now: Self.start)
        }
        let instructions = try self.replicaNodes.onResponse(.replicated(last), from: name, now: Self.start)
        try #require(instructions.contains(.inSync(name)))
        return instructions
    }

    @Test("acknowledgements wait for an in-sync replica, but not for one that is being filled")
    func waiting() throws {
        var test = self
        let now = Self.start
        #expect(test.replicaNodes.onMembers([.init(name: "b")], now: now) == [.connect("b")])
        #expect(test.replicaNodes.lacksInSyncReplica)
        var primary = test.replicaNodes
        #expect(primary.onStored(batch: 5, changes: ByteBuffer(), now: now) == [.replicated(through: 5)])
        try test.fill("b", generation: 1)
        #expect(!test.replicaNodes.lacksInSyncReplica)
        let message = ReplicationMessage(generation: 1, batch: 5)
        #expect(test.replicaNodes.onStored(batch: 5, changes: ByteBuffer(), now: now) == [.send(message, to: "b")])
        let position = ReplicaPosition(generation: 1, batch: 5, page: 2)
        #expect(
            try test.replicaNodes.onResponse(.replicated(position), from: "b", now: now) == [.replicated(through: 5)]
        )
    }

    @Test("a primary keeps using a draining replica node until the replica on the replacement node is in sync")
    func replacement() throws {
        var test = self
        let now = Self.start
        _ = test.replicaNodes.onMembers([.init(name: "b")], now: now)
        try test.fill("b", generation: 1)
        let members: [ReplicaPlacement.Member] = [.init(name: "b", isDraining: true), .init(name: "c")]
        #expect(test.replicaNodes.onMembers(members, now: now) == [.connect("c")])
        #expect(test.replicaNodes.replicas.map(\.name) == ["b", "c"])
        #expect(!test.replicaNodes.lacksInSyncReplica)
        try test.fill("c", generation: 2)
        #expect(test.replicaNodes.replicas.map(\.name) == ["c"])
    }

    @Test("a primary stops waiting for the replication of its batches when its replica node is gone")
    func absentReplicaNode() throws {
        var test = self
        let now = Self.start
        _ = test.replicaNodes.onMembers([.init(name: "b")], now: now)
        try test.fill("b", generation: 1)
        _ = test.replicaNodes.onStored(batch: 5, changes: ByteBuffer(), now: now)
        #expect(
            test.replicaNodes.onMembers([], now: now)
                == [.givenUp("b", .dismissed), .disconnect("b"), .replicated(through: 5)]
        )
        #expect(test.replicaNodes.lacksInSyncReplica)
    }

    @Test(
        "a replica stays in sync across a restart of its node only if that node still has the same data",
        arguments: [nil, 0] as [UInt64?]
    )
    func restartedReplicaNode(otherData: UInt64?) throws {
        var test = self
        let now = Self.start
        var member = ReplicaPlacement.Member(name: "b")
        _ = test.replicaNodes.onMembers([member], now: now)
        try test.fill("b", generation: 1)
        (member.epoch, member.previousEpoch) = (1, 0)
        #expect(test.replicaNodes.onMembers([member], now: now) == [])
        (member.epoch, member.previousEpoch) = (2, otherData)
        #expect(
            test.replicaNodes.onMembers([member], now: now) == [
                .givenUp("b", .dismissed), .disconnect("b"), .connect("b"),
            ]
        )
        #expect(test.replicaNodes.lacksInSyncReplica)
        try test.fill("b", generation: 2)
        #expect(test.replicaNodes.onMembers([member], now: now) == [])
    }

    @Test("if a primary requires a replica and loses its replica node, acknowledgements wait for a new in-sync replica")
    func waitingAlone() throws {
        var test = self
        let now = Self.start
        test.replicaNodes = ReplicaSet(primary: .init(name: "a"), count: 1, allowsNoReplica: false, stored: 4)
        #expect(test.replicaNodes.onStored(batch: 5, changes: ByteBuffer(), now: now) == [])
        test.replicaNodes = ReplicaSet(primary: .init(name: "a"), count: 1, allowsNoReplica: false, stored: 4)
        _ = test.replicaNodes.onMembers([.init(name: "b")], now: now)
        try test.fill("b", generation: 1)
        _ = test.replicaNodes.onStored(batch: 5, changes: ByteBuffer(), now: now)
        #expect(test.replicaNodes.onMembers([], now: now) == [.givenUp("b", .dismissed), .disconnect("b")])
        _ = test.replicaNodes.onMembers([.init(name: "c")], now: now)
        #expect(try test.fill("c", generation: 2, batch: 5).contains(.replicated(through: 5)))
    }

    @Test("after random faults a replica equals its primary, and no batch is confirmed before it is replicated")
    func simulation() throws {
        var inSyncCount = 0
        var givenUpCount = 0
        var comparedCount = 0
        let runs = TestEnvironment.number("DUNLIN_SIMULATION_RUNS") ?? TestEnvironment.scaled(3, full: 40)
        let seeds = TestEnvironment.number("DUNLIN_SIMULATION_SEED").map { [$0] } ?? Array(1...runs)
        for seed in seeds {
            var simulation = ReplicaSimulation(seed: seed)
            do {
                try simulation.run(steps: 6_000)
                // No fault has made a correct replica fail a comparison.
                #expect(simulation.differentCount == 0, "DUNLIN_SIMULATION_SEED=\(seed)")
                comparedCount += simulation.comparedCount
                try simulation.loseValue()
                #expect(simulation.differentCount == 1, "DUNLIN_SIMULATION_SEED=\(seed)")
            } catch {
                Issue.record(error, "DUNLIN_SIMULATION_SEED=\(seed)")
            }
            inSyncCount += simulation.inSyncCount
            givenUpCount += simulation.givenUpCount
        }
        // Check that the runs have exercised these paths.
        #expect(inSyncCount >= seeds.count)
        #expect(comparedCount >= seeds.count)
        #expect(givenUpCount > 0 || seeds.count < 10)
    }
}
