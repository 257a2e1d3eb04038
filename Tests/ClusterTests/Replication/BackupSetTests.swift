import NIOCore
import TestSupport
import Testing

@testable import Cluster
@testable import DunlinClusterCore

@Suite("The backups of a node")
struct BackupSetTests {
    private static let start = NIODeadline.uptimeNanoseconds(0)

    /// An owner that has written four batches.
    private var backups = BackupSet(owner: .init(name: "a"), count: 1, stored: 4)

    /// Fills the copy at a member with empty tables.
    @discardableResult
    private mutating func fill(
        _ name: String,
        generation: UInt64,
        batch: UInt64 = 4
    ) throws -> [BackupSet.Instruction] {
        let first = CopyPosition(generation: generation, batch: batch, page: 1)
        let last = CopyPosition(generation: generation, batch: batch, page: 2)
        _ = try self.backups.onAnswer(.none(.noCopy), from: name, now: Self.start)
        _ = self.backups.onRead(CopyPage([]), generation: generation, now: Self.start)
        _ = try self.backups.onAnswer(.copied(first), from: name, now: Self.start)
        for _ in 1..<CopiedChanges.tables.count {
            _ = self.backups.onRead(CopyPage([]), generation: generation, now: Self.start)
        }
        let instructions = try self.backups.onAnswer(.copied(last), from: name, now: Self.start)
        try #require(instructions.contains(.inStep(name)))
        return instructions
    }

    @Test("answers wait for no backup that is being filled, and for one in step")
    func waiting() throws {
        var test = self
        let now = Self.start
        #expect(test.backups.onMembers([.init(name: "b")], now: now) == [.connect("b")])
        #expect(test.backups.isAlone)
        var owner = test.backups
        #expect(owner.onStored(batch: 5, changes: ByteBuffer(), now: now) == [.copied(through: 5)])
        try test.fill("b", generation: 1)
        #expect(!test.backups.isAlone)
        let copy = BatchCopy(generation: 1, batch: 5)
        #expect(test.backups.onStored(batch: 5, changes: ByteBuffer(), now: now) == [.send(copy, to: "b")])
        let position = CopyPosition(generation: 1, batch: 5, page: 2)
        #expect(try test.backups.onAnswer(.copied(position), from: "b", now: now) == [.copied(through: 5)])
    }

    @Test("an old backup is waited for until the new one is in step")
    func replacement() throws {
        var test = self
        let now = Self.start
        _ = test.backups.onMembers([.init(name: "b")], now: now)
        try test.fill("b", generation: 1)
        let members: [BackupChoice.Member] = [.init(name: "b", isDraining: true), .init(name: "c")]
        #expect(test.backups.onMembers(members, now: now) == [.connect("c")])
        #expect(test.backups.phases.map(\.name) == ["b", "c"])
        #expect(!test.backups.isAlone)
        try test.fill("c", generation: 2)
        #expect(test.backups.phases.map(\.name) == ["c"])
    }

    @Test("when the backup is gone nobody waits any longer")
    func gone() throws {
        var test = self
        let now = Self.start
        _ = test.backups.onMembers([.init(name: "b")], now: now)
        try test.fill("b", generation: 1)
        _ = test.backups.onStored(batch: 5, changes: ByteBuffer(), now: now)
        #expect(
            test.backups.onMembers([], now: now)
                == [.givenUp("b", .dismissed), .disconnect("b"), .copied(through: 5)]
        )
        #expect(test.backups.isAlone)
    }

    @Test("a replica stays in sync only if its node restarts with the same data", arguments: [nil, 0] as [UInt64?])
    func restartedReplicaNode(otherData: UInt64?) throws {
        var test = self
        let now = Self.start
        var member = BackupChoice.Member(name: "b")
        _ = test.backups.onMembers([member], now: now)
        try test.fill("b", generation: 1)
        (member.epoch, member.previousEpoch) = (1, 0)
        #expect(test.backups.onMembers([member], now: now) == [])
        (member.epoch, member.previousEpoch) = (2, otherData)
        #expect(
            test.backups.onMembers([member], now: now) == [.givenUp("b", .dismissed), .disconnect("b"), .connect("b")]
        )
        #expect(test.backups.isAlone)
        try test.fill("b", generation: 2)
        #expect(test.backups.onMembers([member], now: now) == [])
    }

    @Test("who must not be alone waits for the next backup")
    func waitingAlone() throws {
        var test = self
        let now = Self.start
        test.backups = BackupSet(owner: .init(name: "a"), count: 1, mayBeAlone: false, stored: 4)
        #expect(test.backups.onStored(batch: 5, changes: ByteBuffer(), now: now) == [])
        test.backups = BackupSet(owner: .init(name: "a"), count: 1, mayBeAlone: false, stored: 4)
        _ = test.backups.onMembers([.init(name: "b")], now: now)
        try test.fill("b", generation: 1)
        _ = test.backups.onStored(batch: 5, changes: ByteBuffer(), now: now)
        #expect(test.backups.onMembers([], now: now) == [.givenUp("b", .dismissed), .disconnect("b")])
        _ = test.backups.onMembers([.init(name: "c")], now: now)
        #expect(try test.fill("c", generation: 2, batch: 5).contains(.copied(through: 5)))
    }

    @Test("whatever breaks, a copy ends equal to the owner's storage, and nothing counts as copied before it is")
    func simulation() throws {
        var inStepCount = 0
        var givenUpCount = 0
        var comparedCount = 0
        let runs = TestEnvironment.number("DUNLIN_SIMULATION_RUNS") ?? TestEnvironment.scaled(3, full: 40)
        let seeds = TestEnvironment.number("DUNLIN_SIMULATION_SEED").map { [$0] } ?? Array(1...runs)
        for seed in seeds {
            var simulation = ReplicaSimulation(seed: seed)
            do {
                try simulation.run(steps: 6_000)
                // Whatever came between, no copy was taken for a wrong one.
                #expect(simulation.differentCount == 0, "DUNLIN_SIMULATION_SEED=\(seed)")
                comparedCount += simulation.comparedCount
                try simulation.loseValue()
                #expect(simulation.differentCount == 1, "DUNLIN_SIMULATION_SEED=\(seed)")
            } catch {
                Issue.record(error, "DUNLIN_SIMULATION_SEED=\(seed)")
            }
            inStepCount += simulation.inStepCount
            givenUpCount += simulation.givenUpCount
        }
        // Otherwise this would test nothing.
        #expect(inStepCount >= seeds.count)
        #expect(comparedCount >= seeds.count)
        #expect(givenUpCount > 0 || seeds.count < 10)
    }
}
