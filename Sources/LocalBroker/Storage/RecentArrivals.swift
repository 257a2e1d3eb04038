import NIOCore

#if canImport(Glibc)
import Glibc
#elseif canImport(Musl)
import Musl
#elseif canImport(Darwin)
import Darwin
#endif

/// The stored messages of sessions that have recently arrived from other nodes. A value without IO or clock.
///
/// Sessions migrate separately, each with a copy of its messages. Giving equal records the same number makes the storage
/// hold them once, as it did on the source.
struct RecentArrivals: Sendable {
    /// How long entries are kept.
    static var lifetime: TimeAmount { .seconds(5) }
    private static var countMax: Int { 1024 }
    private static var bytesMax: Int { 8 << 20 }

    private var numbersByHash: [UInt64: UInt64] = [:]
    private var records: [UInt64: [UInt8]] = [:]
    private var bytes: Int = 0
    var isTimerArmed: Bool = false

    /// The number of an equal message, if it can follow `last` in a queue.
    func number(of record: UnsafeRawBufferPointer, after last: UInt64) -> UInt64? {
        guard let number = self.numbersByHash[Self.hash(record)], number > last, let known = self.records[number],
            known.count == record.count, let start = record.baseAddress
        else { return nil }
        // Both have the length that is compared. `elementsEqual` would compare one byte at a time.
        return memcmp(known, start, record.count) == 0 ? number : nil
    }

    func record(numbered number: UInt64) -> [UInt8]? { self.records[number] }

    mutating func insert(_ record: UnsafeRawBufferPointer, as number: UInt64) {
        if self.records.count >= Self.countMax || self.bytes + record.count > Self.bytesMax { self.removeAll() }
        self.numbersByHash[Self.hash(record)] = number
        self.records[number] = [UInt8](record)
        self.bytes += record.count
    }

    mutating func removeAll() {
        self.numbersByHash = [:]
        self.records = [:]
        self.bytes = 0
    }

    /// The beginning has the message's identity and topic. The pointer is used only during the call.
    private static func hash(_ record: UnsafeRawBufferPointer) -> UInt64 {
        StableHash.hash(UnsafeRawBufferPointer(rebasing: record.prefix(256))) &+ UInt64(record.count)
    }
}

extension Shard {
    /// A number for a message that has arrived with a session.
    ///
    /// Only for a session that got its stored number on arrival. Any other may still have rows that were removed from its
    /// queue, and whose numbers must stay below those of new messages.
    func numberArrival(_ record: UnsafeRawBufferPointer, behind last: UInt64) -> UInt64 {
        if let number: UInt64 = self.journal.recentArrivals.number(of: record, after: last) { return number }
        let number: UInt64 = self.nextMessage(behind: last)
        self.journal.recentArrivals.insert(record, as: number)
        guard !exchange(&self.journal.recentArrivals.isTimerArmed, with: true) else { return number }
        self.eventLoop.assumeIsolated().scheduleTask(in: RecentArrivals.lifetime) { [weak self] in
            self?.journal.recentArrivals = RecentArrivals()
        }
        return number
    }

    func storeArrival(_ entry: OutboundLog.Entry, record: UnsafeRawBufferPointer, of session: Session) {
        let bytes: [UInt8] = self.journal.recentArrivals.record(numbered: entry.message) ?? [UInt8](record)
        self.store(.enqueue(Stored.Delivery(entry, session), record: bytes))
    }
}
