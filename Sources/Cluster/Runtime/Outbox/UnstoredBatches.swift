import DequeModule
import LocalBroker
import NIOCore

/// The unconfirmed messages of an outlet that the outbox has not stored. They share the link's buffers.
struct UnstoredBatches {
    struct Batch {
        /// The outlet's position after the batch's last message.
        var position: UInt64
        var records: ByteBuffer
        /// The lane covered promoted replicas when it got the messages.
        var isCovered: Bool
    }

    private var batches: Deque<Batch> = []
    private(set) var bytes: Int = 0
    /// The outlet's position up to which messages have been added, or need not be.
    var position: UInt64 = 0
    /// How much of the outlet's pending buffer has been added. It can be added in parts before the link takes it.
    private var addedBytes: Int = 0

    /// Adds the new part of the outlet's pending buffer, which ends at `position`.
    mutating func add(_ pending: ByteBuffer, through position: UInt64, isCovered: Bool) {
        guard exchange(&self.position, with: position) != position else { return }
        var records: ByteBuffer = pending
        records.moveReaderIndex(forwardBy: exchange(&self.addedBytes, with: pending.readableBytes))
        self.batches.append(Batch(position: position, records: records, isCovered: isCovered))
        self.bytes += records.readableBytes
    }

    /// The outlet begins a new pending buffer.
    mutating func onTaken() { self.addedBytes = 0 }

    mutating func popFirst(through position: UInt64 = .max) -> Batch? {
        guard let batch: Batch = self.batches.first, batch.position <= position else { return nil }
        self.bytes -= batch.records.readableBytes
        return self.batches.removeFirst()
    }

    mutating func exclude(shares: ByteBuffer) {
        var remaining: ByteBuffer = OutboxRecords.sequenced(shares).records
        for index in self.batches.indices where remaining.readableBytes > 0 {
            self.batches[index].records = OutboxRecords.removing(&remaining, from: self.batches[index].records)
        }
        self.bytes = self.batches.reduce(0) { $0 + $1.records.readableBytes }
    }
}
