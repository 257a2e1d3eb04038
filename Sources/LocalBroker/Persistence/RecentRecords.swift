import NIOCore
import Synchronization

/// The latest stored records with a `SharedPayload`, so that further deliveries of a message refer to the same row.
///
/// Storage holds a message once for all deliveries with its number. The deliveries of one message can be far apart: a
/// fan-out takes several turns, and each new subscriber fetches a retained message by itself. A session can use the
/// existing number only if its queue has no higher one. Otherwise the message is stored again, so `isAhead` keeps new
/// subscribers from adding copies faster than they are written. Those that wait then share the next copy.
///
/// Owned by the shard's event loop.
final class RecentRecords {
    private struct Item {
        /// Keeps the payload's address, which identifies it, from being reused.
        let payload: SharedPayload
        let head: [UInt8]
        var number: UInt64 = 0
        /// The whole record, which the journal's entries share. It is dropped first if the payload takes no memory.
        var record: [UInt8]?

        var memory: Int { (self.payload.isBorrowed ? 0 : self.payload.count) + (self.record?.count ?? 0) }

        func has(_ payload: SharedPayload) -> Bool {
            self.payload.end == payload.end && self.payload.count == payload.count
        }
    }

    /// The longest time for which a record is remembered, and so by which a `PublicationTime` can be too early.
    static let lifetime: TimeAmount = .seconds(2)
    private static let countMax: Int = 64
    /// The newest record is kept even if it exceeds this.
    private static let memoryMax: Int = 8 << 20
    private static let unwrittenBytesMax: Int = 1 << 20

    /// The most recently used item comes last.
    private var items: [Item] = []
    /// The size of the copies since `onWritten`.
    private var unwrittenBytes: Int = 0
    private var waiting: [UInt64: () -> Void] = [:]

    var isEmpty: Bool { self.items.isEmpty }
    /// Whether retained messages should wait for the next write.
    var isAhead: Bool { self.unwrittenBytes > Self.unwrittenBytesMax }

    /// The `PublicationTime` that a delivery needs in order to share a record with this payload.
    func time(of payload: SharedPayload) -> UInt64? {
        guard let item: Item = self.items.last(where: { $0.payload.end == payload.end }) else { return nil }
        // The view does not leave the closure.
        return item.head.withUnsafeBytes {
            MessageRecord.read(RecordView($0, payload: item.payload)).flatMap(PublicationTime.of)
        }
    }

    /// The number and the record of the last call of `number` for a shared payload.
    var latest: (number: UInt64, record: [UInt8])? {
        self.items.last.flatMap { item in item.record.map { (item.number, $0) } }
    }

    /// - Parameters:
    ///   - last: the number of the preceding message in the queue.
    ///   - next: returns a new number above `last`.
    func number(_ record: RecordView, behind last: UInt64, next: () -> UInt64) -> UInt64 {
        guard let payload: SharedPayload = record.payload else { return next() }
        let index: Int? = self.items.lastIndex {
            $0.has(payload) && $0.head.withUnsafeBytes(record.head.hasSameBytes)
        }
        var item: Item = index.map { self.items.remove(at: $0) } ?? Item(payload: payload, head: [UInt8](record.head))
        if item.number <= last || item.record == nil { self.unwrittenBytes += record.count }
        if item.number <= last { item.number = next() }
        if item.record == nil {
            item.record = record.bytes
            self.makeRoom(for: item.memory)
        }
        self.items.append(item)
        return item.number
    }

    private func makeRoom(for bytes: Int) {
        if self.items.count >= Self.countMax { self.items.removeFirst() }
        var memory: Int = bytes
        for index in self.items.indices.reversed() {
            memory += self.items[index].memory
            guard memory > Self.memoryMax else { continue }
            if self.items[index].payload.isBorrowed {
                self.items[index].record = nil
            } else {
                self.items.remove(at: index)
            }
        }
    }

    func removeAll() { self.items = [] }

    /// Calls `body` from `onWritten`.
    ///
    /// - Returns: whether this is the first connection that waits, whose caller must arrange for `onWritten`.
    func wait(_ connection: UInt64, _ body: @escaping () -> Void) -> Bool {
        defer { self.waiting[connection] = body }
        return self.waiting.isEmpty
    }

    func onWritten() {
        self.unwrittenBytes = 0
        for (_, body) in exchange(&self.waiting, with: [:]).sorted(by: { $0.key < $1.key }) { body() }
    }
}

@available(*, unavailable)
extension RecentRecords: Sendable {}

extension Shard {
    /// A number for storing a record, which other deliveries of a shared payload may have too.
    func number(_ record: RecordView, behind last: UInt64) -> UInt64 {
        if record.payload != nil, self.recentRecords.isEmpty {
            self.eventLoop.assumeIsolated().scheduleTask(in: RecentRecords.lifetime) { [weak self] in
                self?.recentRecords.removeAll()
            }
        }
        return self.recentRecords.number(record, behind: last) { self.journal.nextMessage(behind: last) }
    }

    /// Stores a delivery whose number comes from `number` or `numberArrival`.
    func store(_ entry: SessionQueue.Entry, record: RecordView, of session: Session) {
        let known: [UInt8]? =
            self.recentRecords.latest.flatMap { $0.number == entry.message ? $0.record : nil }
            ?? self.shared.recentArrivals.withLock { $0.record(numbered: entry.message) }
        self.journal.store(.enqueue(Stored.Delivery(entry, session), record: known ?? record.bytes))
    }
}
