import LocalBroker
import NIOCore
import Testing

@testable import Cluster
@testable import DunlinClusterCore
@testable import DunlinStorage

@Suite("A replica node's receiver")
struct ReplicaReceiverTests {
    private static let change = StorageChange.deleteSession(7)

    private static func position(_ batch: UInt64, _ page: UInt64, generation: UInt64 = 2) -> ReplicaPosition {
        ReplicaPosition(generation: generation, batch: batch, page: page)
    }

    private static func message(
        _ batch: UInt64,
        page: ReplicationMessage.Page? = nil,
        generation: UInt64 = 2
    ) -> ReplicationMessage {
        ReplicationMessage(
            generation: generation,
            batch: batch,
            page: page,
            changes: ReplicatedChanges.encode([self.change])
        )
    }

    private static func batch(
        _ batch: UInt64,
        _ page: UInt64,
        isFirst: Bool = false,
        isLast: Bool = false
    ) -> ReplicaReceiver.Batch {
        .init(position: self.position(batch, page), changes: [self.change], isFirst: isFirst, isLast: isLast)
    }

    /// A receiver whose replica of generation 2 is complete with one page, and has reached batch 5.
    private static let following = ReplicaReceiver(epoch: 1, applied: position(5, 1), isComplete: true)

    @Test("a replica that is being filled becomes complete only when its last page has been applied")
    func filling() throws {
        var receiver = ReplicaReceiver(epoch: 1)
        #expect(receiver.onConnected(epoch: 1) == .none(.noReplica))
        let first = Self.batch(5, 1, isFirst: true)
        #expect(try receiver.onMessage(Self.message(5, page: .init(number: 1))) == .apply(first))
        #expect(receiver.onApplied(first) == .replicated(Self.position(5, 1)))
        #expect(!receiver.isComplete)
        #expect(try receiver.onMessage(Self.message(6)) == .apply(Self.batch(6, 1)))
        let last = Self.batch(6, 2, isLast: true)
        let page = ReplicationMessage.Page(number: 2, isLast: true)
        #expect(try receiver.onMessage(Self.message(6, page: page)) == .apply(last))
        #expect(receiver.onApplied(Self.batch(6, 1)) == .replicated(Self.position(6, 1)))
        #expect(!receiver.isComplete)
        #expect(receiver.onApplied(last) == .replicated(Self.position(6, 2)))
        #expect(receiver.isComplete)
    }

    @Test("a replica node confirms a repeated batch or page without applying it again")
    func again() throws {
        var receiver = Self.following
        let here = ReplicaReceiver.Instruction.response(.replicated(Self.position(5, 1)))
        #expect(try receiver.onMessage(Self.message(5)) == here)
        #expect(try receiver.onMessage(Self.message(5, page: .init(number: 1))) == here)
        #expect(try receiver.onMessage(ReplicationMessage(generation: 2, batch: 5)) == here)
        #expect(try receiver.onMessage(Self.message(6)) == .apply(Self.batch(6, 1)))
        // Batch 6 is not confirmed until it has been applied.
        #expect(receiver.onConnected(epoch: 1) == .replicated(Self.position(5, 1)))
        #expect(try receiver.onMessage(Self.message(6)) == here)
    }

    @Test(
        "a replica node that misses a batch or page ignores further batches until the primary starts a new replica",
        arguments: [
            message(7), message(5, page: .init(number: 3)), message(6, page: .init(number: 2)),
        ]
    )
    func missing(message: ReplicationMessage) throws {
        var receiver = Self.following
        #expect(try receiver.onMessage(message) == .response(.none(.missingBatch)))
        #expect(try receiver.onMessage(Self.message(6)) == .nothing)
        let instruction = try receiver.onMessage(Self.message(8, page: .init(number: 1), generation: 3))
        guard case .apply(let batch) = instruction else {
            Issue.record("\(instruction)")
            return
        }
        #expect(batch.isFirst)
        #expect(batch.position == Self.position(8, 1, generation: 3))
    }

    @Test(
        "a replica node that is short of disk space or memory refuses the next batch and deletes the replica",
        arguments: [ReplicaRefusal.diskShort, .memoryShort]
    )
    func shortage(refusal: ReplicaRefusal) throws {
        var receiver = Self.following
        #expect(try receiver.onMessage(Self.message(6), shortage: refusal) == .delete(.none(refusal)))
        #expect(try receiver.onMessage(Self.message(7)) == .nothing)
        #expect(receiver.onConnected(epoch: 1, shortage: refusal) == .none(refusal))
    }

    @Test("if a replica node cannot store a batch, it invalidates the replica and confirms no later batches")
    func failure() throws {
        var receiver = Self.following
        _ = try receiver.onMessage(Self.message(6))
        _ = try receiver.onMessage(Self.message(7))
        #expect(receiver.onFailed(.diskShort) == .none(.diskShort))
        #expect(receiver.onApplied(Self.batch(7, 1)) == nil)
    }

    @Test("a replica node applies a batch that spans several frames only when all of the frames have arrived")
    func parts() throws {
        var receiver = Self.following
        var changes = Self.message(6).changes
        var part = ReplicationMessage(generation: 2, batch: 6, hasMore: true)
        part.changes = changes.readSlice(length: 1) ?? ByteBuffer()
        var rest = ReplicationMessage(generation: 2, batch: 6)
        rest.changes = changes
        #expect(try receiver.onMessage(part) == .response(.replicated(Self.position(5, 1))))
        // The connection breaks, and the primary sends the batch again from its start.
        #expect(receiver.onConnected(epoch: 1) == .replicated(Self.position(5, 1)))
        #expect(try receiver.onMessage(part) == .response(.replicated(Self.position(5, 1))))
        #expect(try receiver.onMessage(rest) == .apply(Self.batch(6, 1)))
    }

    @Test("a replica node rejects interleaved batches, and invalidates its replica if a batch is malformed")
    func malformed() throws {
        var receiver = Self.following
        _ = try receiver.onMessage(ReplicationMessage(generation: 2, batch: 6, hasMore: true))
        #expect(throws: LinkError.self) { try receiver.onMessage(Self.message(5, page: .init(number: 2))) }
        receiver = Self.following
        let wrong = ReplicationMessage(generation: 2, batch: 6, changes: ByteBuffer(bytes: [0xFF]))
        #expect(throws: LinkError.self) { try receiver.onMessage(wrong) }
        #expect(receiver.onConnected(epoch: 1) == .none(.noReplica))
    }

    @Test("a replica node starts a new replica if the primary reconnects with a different boot epoch")
    func otherEpoch() throws {
        var receiver = Self.following
        #expect(receiver.onConnected(epoch: 2) == .none(.noReplica))
        let message = Self.message(1, page: .init(number: 1), generation: 1)
        guard case .apply(let batch) = try receiver.onMessage(message) else {
            Issue.record("the new copy is not begun")
            return
        }
        #expect(batch.isFirst)
    }

    @Test("a replica node deletes its replica when the primary says that it is no longer needed")
    func dismissal() throws {
        var receiver = Self.following
        #expect(try receiver.onMessage(.dismissal) == .delete(nil))
        #expect(receiver.onConnected(epoch: 1) == .none(.noReplica))
    }
}
