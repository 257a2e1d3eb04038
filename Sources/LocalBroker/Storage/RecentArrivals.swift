import NIOCore

/// The stored messages of sessions that have recently arrived from other nodes. A value without IO or clock.
///
/// Sessions migrate separately, each with a copy of its messages. Giving equal records the same number makes the storage
/// hold them once, as it did on the source.
struct RecentArrivals: Sendable {
    /// Identifies a record. It has 128 bits and a key that is secret to the process, so collisions cannot be provoked.
    struct Digest: Hashable, Sendable {
        private let first: Int
        private let second: Int

        /// The pointer is used only during the call.
        init(_ record: UnsafeRawBufferPointer) {
            var hasher = Hasher()
            hasher.combine(record.count)
            hasher.combine(bytes: record)
            var extended = hasher
            extended.combine(1 as UInt8)
            (self.first, self.second) = (hasher.finalize(), extended.finalize())
        }
    }

    /// The entries are dropped after such a period without use.
    static var idleTime: TimeAmount { .seconds(5) }
    /// So many take 6 MiB. Further messages are not shared.
    static var numbersMax: Int { 196_608 }
    private static var recordsMax: Int { 1024 }
    private static var bytesMax: Int { 8 << 20 }

    private var numbers: [Digest: UInt64] = [:]
    /// The latest records, so that the changes of many sessions share their memory until they are written.
    private var records: [UInt64: [UInt8]] = [:]
    private var bytes: Int = 0
    private var wasUsed: Bool = false

    var isEmpty: Bool { self.numbers.isEmpty }

    /// The number of an equal message, if it can follow `last` in a queue.
    mutating func number(of digest: Digest, after last: UInt64) -> UInt64? {
        guard let number = self.numbers[digest], number > last else { return nil }
        self.wasUsed = true
        return number
    }

    func record(numbered number: UInt64) -> [UInt8]? { self.records[number] }

    mutating func insert(_ record: UnsafeRawBufferPointer, _ digest: Digest, as number: UInt64) {
        guard self.numbers.count < Self.numbersMax else { return }
        (self.numbers[digest], self.wasUsed) = (number, true)
        if self.records.count >= Self.recordsMax || self.bytes + record.count > Self.bytesMax {
            (self.records, self.bytes) = ([:], 0)
        }
        self.records[number] = [UInt8](record)
        self.bytes += record.count
    }

    /// Call it every `idleTime` until it is empty.
    mutating func removeIfIdle() {
        if !exchange(&self.wasUsed, with: false) { self = RecentArrivals() }
    }
}

extension Shard {
    /// A number for a message that has arrived with a session.
    ///
    /// Only for a session that got its stored number on arrival. Any other may still have rows that were removed from its
    /// queue, and whose numbers must stay below those of new messages.
    func numberArrival(_ record: UnsafeRawBufferPointer, behind last: UInt64) -> UInt64 {
        let digest = RecentArrivals.Digest(record)
        if let number = self.journal.recentArrivals.number(of: digest, after: last) { return number }
        let number: UInt64 = self.nextMessage(behind: last)
        if self.journal.recentArrivals.isEmpty { self.expireArrivals() }
        self.journal.recentArrivals.insert(record, digest, as: number)
        return number
    }

    private func expireArrivals() {
        self.eventLoop.assumeIsolated().scheduleTask(in: RecentArrivals.idleTime) { [weak self] in
            self?.journal.recentArrivals.removeIfIdle()
            if self?.journal.recentArrivals.isEmpty == false { self?.expireArrivals() }
        }
    }

    func storeArrival(_ entry: OutboundLog.Entry, record: UnsafeRawBufferPointer, of session: Session) {
        let bytes: [UInt8] = self.journal.recentArrivals.record(numbered: entry.message) ?? [UInt8](record)
        self.store(.enqueue(Stored.Delivery(entry, session), record: bytes))
    }
}
