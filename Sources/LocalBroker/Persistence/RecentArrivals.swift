import NIOCore
import Synchronization

/// Numbers the stored messages of sessions that arrive from other nodes. A value without IO or clock.
///
/// Sessions migrate separately, each with a copy of its messages. Giving the copies the same number makes the storage
/// hold the message once. Numbers must increase within a queue, so a message that earlier sessions did not have needs a
/// number between those already assigned. Such numbers exist because the low six bits of a number are its shard, and
/// the values that no shard uses are free.
struct RecentArrivals: Sendable {
    /// Identifies a record. It has 128 bits and a key that is secret to the process, so collisions cannot be provoked.
    struct Digest: Hashable, Sendable {
        private let first: Int
        private let second: Int

        private init(_ hasher: Hasher) {
            var extended: Hasher = hasher
            extended.combine(1 as UInt8)
            (self.first, self.second) = (hasher.finalize(), extended.finalize())
        }

        init(_ payload: SharedPayload) {
            var hasher: Hasher = Hasher()
            hasher.combine(bytes: payload.bytes)
            self.init(hasher)
        }

        /// Hashes a record. For a message with an identity, the times are left out because they can differ between
        /// copies. The pointers are used only during the call.
        ///
        /// - Parameter payload: the digest of a payload that `record` and `message` lack.
        init(_ record: UnsafeRawBufferPointer, _ message: MessageView?, payload: Digest?) {
            var hasher = Hasher()
            hasher.combine(record.count)
            hasher.combine(payload)
            if let message, message.id.isPresent, message.hasOnlyTime, message.groups.isEmpty {
                hasher.combine(record[0])
                hasher.combine(message.id)
                hasher.combine(message.stamp)
                for part in [message.topic, message.properties, message.payload] {
                    hasher.combine(part.count)
                    hasher.combine(bytes: part)
                }
            } else {
                hasher.combine(bytes: record)
            }
            self.init(hasher)
        }
    }

    /// The remembered messages are forgotten after this long without use.
    static var idleTime: TimeAmount { .seconds(5) }
    /// This many entries take 8 MiB. Further messages are not shared.
    static var numbersMax: Int { 196_608 }
    private static var recordsMax: Int { 1024 }
    private static var bytesMax: Int { 8 << 20 }
    /// How far the expiry times of two copies may differ, because each transfer converts them with its own estimate of
    /// the source's clock.
    private static var expiryToleranceMilliseconds: UInt64 { 500 }

    private var numbers: [Digest: (number: UInt64, expiry: UInt64)] = [:]
    /// The latest records, so that the changes of many sessions share their memory until they are written.
    private var records: [UInt64: [UInt8]] = [:]
    private var bytes: Int = 0
    private var payloadDigests: WeakTable<ObjectIdentifier, SharedPayload, Digest> = WeakTable()
    /// The next free value of the low six bits, keyed by the remaining bits of a number.
    private var nextFree: [UInt64: UInt64] = [:]
    /// The range of the assigned numbers, without their low bits. Free values below it may have been used before.
    private var sequences: ClosedRange<UInt64>?
    private var floor: UInt64 = 0
    private var wasUsed: Bool = false

    var isEmpty: Bool { self.sequences == nil }

    func record(numbered number: UInt64) -> [UInt8]? { self.records[number] }

    /// - Parameter last: the number of the preceding message in the queue.
    /// - Parameter next: returns a new number above the given one.
    mutating func number(
        _ record: RecordView,
        behind last: UInt64,
        shardCount: Int,
        next: (UInt64) -> UInt64
    ) -> UInt64 {
        self.wasUsed = true
        let whole: MessageView? = MessageRecord.read(record)
        let message: MessageView? = record.payload.map { whole?.excluding($0) } ?? whole
        let payload: Digest? = record.payload.map { self.digest(of: $0) }
        let (digest, expiry) = (Digest(record.head, message, payload: payload), message?.expiry ?? 0)
        if let known = self.numbers[digest], known.number > last,
            max(known.expiry, expiry) - min(known.expiry, expiry) <= Self.expiryToleranceMilliseconds
        {
            return known.number
        }
        let number = self.freeNumber(behind: last, shardCount: shardCount) ?? next(max(last, self.floor << 6))
        self.sequences = (number >> 6...number >> 6).spanning(self.sequences)
        guard self.numbers.count < Self.numbersMax else { return number }
        self.numbers[digest] = (number, expiry)
        if self.records.count >= Self.recordsMax || self.bytes + record.count > Self.bytesMax {
            (self.records, self.bytes) = ([:], 0)
        }
        self.records[number] = record.bytes
        self.bytes += record.count
        return number
    }

    private mutating func digest(of payload: SharedPayload) -> Digest {
        if let known = self.payloadDigests[ObjectIdentifier(payload)] { return known.detail }
        let digest: Digest = Digest(payload)
        self.payloadDigests.insert(payload, digest, for: ObjectIdentifier(payload))
        return digest
    }

    /// Returns an unused number that fits between `last` and the later messages that are already numbered. Returns nil
    /// if no such message is known, or the free values are used up.
    private mutating func freeNumber(behind last: UInt64, shardCount: Int) -> UInt64? {
        let sequence = last >> 6
        guard let known = self.sequences, (known.lowerBound..<known.upperBound).contains(sequence),
            self.numbers.count < Self.numbersMax
        else { return nil }
        let low = self.nextFree[sequence] ?? UInt64(shardCount)
        guard low < 64 else { return nil }
        self.nextFree[sequence] = low + 1
        return sequence << 6 | low
    }

    /// Forgets all messages if none has been numbered since the last call. Call it every `idleTime` until `isEmpty`.
    mutating func removeIfIdle() {
        guard !exchange(&self.wasUsed, with: false) else { return }
        let floor = self.sequences?.upperBound ?? self.floor
        self = RecentArrivals()
        self.floor = floor
    }
}

extension Shard {
    /// A number for a message that has arrived with a session.
    ///
    /// Use this method only for a session that got its stored number on arrival. Any other session may still have rows
    /// for messages that were removed from its queue, and the numbers of those rows must stay below those of new
    /// messages.
    func numberArrival(_ record: RecordView, behind last: UInt64) -> UInt64 {
        let (number, isFirst) = self.shared.recentArrivals.withLock { arrivals in
            let isFirst = arrivals.isEmpty
            let number = arrivals.number(record, behind: last, shardCount: self.shared.shardCount) {
                self.journal.nextMessage(behind: $0)
            }
            return (number, isFirst)
        }
        if isFirst { self.expireArrivals() }
        return number
    }

    private func expireArrivals() {
        self.eventLoop.assumeIsolated().scheduleTask(in: RecentArrivals.idleTime) { [weak self] in
            let isEmpty = self?.shared.recentArrivals.withLock { arrivals in
                arrivals.removeIfIdle()
                return arrivals.isEmpty
            }
            if isEmpty == false { self?.expireArrivals() }
        }
    }
}
