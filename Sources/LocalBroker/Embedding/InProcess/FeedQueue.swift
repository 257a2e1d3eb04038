import NIOCore

/// An in-process subscriber's unread messages, within the limits of its `FeedBuffer`. It uses no locks or clocks.
///
/// Records stay in the batches in which they arrived, each preceded by its length (u32). A batch is therefore a single
/// entry, and dropping a record only moves an index.
struct FeedQueue {
    static let lengthSize = 4

    let limits: FeedBuffer
    private var batches = CircularBuffer<ByteBuffer>(initialCapacity: 1)
    /// The unread rest of the first batch.
    private var first = ByteBuffer()
    /// The number of queued records.
    private(set) var count = 0
    /// The total size of the queued records.
    private(set) var bytes = 0
    /// The number of records dropped because the queue was full.
    private(set) var missed = 0

    init(_ limits: FeedBuffer) {
        self.limits = limits
    }

    /// Adds records, and drops those that exceed the limits.
    mutating func append(_ batch: ByteBuffer, count: Int) {
        var batch = batch
        var count = count
        if self.limits.whenFull == .dropNewest {
            let taken = self.fitting(batch)
            self.missed += count - taken.count
            count = taken.count
            batch.moveWriterIndex(to: batch.readerIndex + taken.bytes)
        }
        guard count > 0 else { return }
        self.count += count
        self.bytes += batch.readableBytes - count * Self.lengthSize
        self.batches.append(batch)
        while self.isOver(count: self.count, bytes: self.bytes), self.popFirst() != nil { self.missed += 1 }
    }

    /// Removes and returns the oldest record.
    mutating func popFirst() -> ByteBuffer? {
        if self.first.readableBytes == 0 {
            guard let next = self.batches.popFirst() else { return nil }
            self.first = next
        }
        guard let length = self.first.readInteger(as: UInt32.self),
            let record = self.first.readSlice(length: Int(length))
        else { preconditionFailure("a feed holds only whole records") }
        self.count -= 1
        self.bytes -= record.readableBytes
        // Otherwise an empty queue would retain the batch's memory.
        if self.first.readableBytes == 0 { self.first = ByteBuffer() }
        return record
    }

    /// Whether the limits are exceeded. A single message never exceeds them, so that a large one can still be
    /// delivered.
    private func isOver(count: Int, bytes: Int) -> Bool {
        count > 1 && (count > self.limits.count || bytes > self.limits.bytes)
    }

    /// The number of leading records of a batch that fit, and their size including the length prefixes.
    private func fitting(_ batch: ByteBuffer) -> (count: Int, bytes: Int) {
        var fitting = (count: 0, bytes: 0)
        var bytes = self.bytes
        while let length = batch.getInteger(at: batch.readerIndex + fitting.bytes, as: UInt32.self) {
            bytes += Int(length)
            guard !self.isOver(count: self.count + fitting.count + 1, bytes: bytes) else { break }
            fitting.count += 1
            fitting.bytes += Self.lengthSize + Int(length)
        }
        return fitting
    }
}
