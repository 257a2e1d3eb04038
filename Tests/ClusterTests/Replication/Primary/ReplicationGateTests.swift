import LocalBroker
import Synchronization
import TestSupport
import Testing

@testable import Cluster

@Suite("Flow control between the storage writer and replication")
struct ReplicationGateTests {
    private final class Passes: Sendable {
        private let passed = Atomic(0)
        var count: Int { self.passed.load(ordering: .acquiring) }

        func add() { self.passed.add(1, ordering: .acquiringAndReleasing) }
    }

    @Test("the storage writer pauses while too much written data is still waiting to be replicated")
    func waiting() async throws {
        let gate = ReplicationGate()
        let passes = Passes()
        gate.onHandedOver(100)
        await gate.pass()
        gate.setFull(true)
        let task = Task {
            await gate.pass()
            passes.add()
            gate.onHandedOver(8 << 20)
            await gate.pass()
            passes.add()
        }
        #expect(passes.count == 0)
        gate.onTaken(100)
        #expect(passes.count == 0)
        gate.setFull(false)
        #expect(try await eventually { passes.count == 1 })
        gate.onTaken(8 << 20)
        await task.value
        #expect(passes.count == 2)
    }

    @Test("storage reads for several replicas are served in the order of their requests")
    func reads() {
        let gate = ReplicationGate()
        #expect(gate.wantedRead == nil)
        #expect(gate.onRead() == nil)
        let first = StorageRead(table: .messages, after: .message(5), limit: 10)
        let second = StorageRead(table: .sessions, after: nil, limit: 100)
        gate.want(first, generation: 1)
        gate.want(second, generation: 2)
        #expect(gate.wantedRead == first)
        #expect(gate.onRead() == 1)
        #expect(gate.wantedRead == second)
        #expect(gate.onRead() == 2)
        #expect(gate.wantedRead == nil)
    }
}
