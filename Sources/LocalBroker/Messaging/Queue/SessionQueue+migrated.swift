import NIOCore
import Protocol

/// Messages that migrate with their session.
extension SessionQueue {
    /// Calls `body` for each message in memory that the client has not completed, in order. QoS 0 messages are skipped,
    /// because they do not migrate.
    func forEachUnfinished(_ body: (Entry, RecordView) -> Void) {
        for entry in self.entries where entry.state != .done && entry.qos != .atMostOnce {
            self.withRecord(of: entry) { body(entry, $0) }
        }
    }

    /// Appends a message in the state that it had on the other node: in flight or waiting.
    ///
    /// - Returns: false if that state is impossible here.
    mutating func add(migrated record: RecordView, _ entry: Entry) -> Bool {
        guard MessageRecord.read(record) != nil else { return false }
        var entry = entry
        entry.offset = self.records.end
        switch (entry.state, entry.qos) {
        case (.waiting, _):
            break
        case (.awaitingAck, .atLeastOnce), (.awaitingReceived, .exactlyOnce), (.awaitingComplete, .exactlyOnce):
            guard self.waitingCount == 0, entry.packetID != 0 else { return false }
            self.inFlight += 1
            self.unfinishedInFlight += 1
            self.resendIndex = self.inFlight
        default:
            return false
        }
        self.records.append(record)
        self.heldBytes += record.count
        self.noteExpiry(MessageRecord.expiry(of: record))
        self.entries.append(entry)
        return true
    }

    /// Finds an unsent QoS 2 delivery. Packet identifiers alone can repeat in a long queue.
    func findWaiting(_ packetID: UInt16, _ id: MessageID, shares: ShareNumbers) -> CircularBuffer<Entry>.Index? {
        self.entries.firstIndex { (entry: Entry) -> Bool in
            guard entry.packetID == packetID, entry.state == .waiting, entry.qos == .exactlyOnce else { return false }
            var found: MessageID?
            self.withRecord(of: entry) { record in
                found = MessageRecord.read(record).map { MessageID(of: $0, entry, shares: shares) }
            }
            return found == id
        }
    }

    /// Inserts the waiting messages of another queue after the first `count` waiting messages of this queue. The
    /// messages after the insertion point must not be stored yet.
    ///
    /// - Parameter filter: selects which of the following messages are kept.
    mutating func insertWaiting(of other: SessionQueue, after count: Int, filter: (SessionQueue) -> SessionQueue) {
        let index = self.inFlight + self.dropped + count
        guard index < self.entries.count else { return self.appendWaiting(of: other) }
        var later = SessionQueue()
        for entry in self.entries.dropFirst(index) {
            self.withRecord(of: entry) { _ = later.add(migrated: $0, entry) }
            if entry.qos == .atMostOnce { self.atMostOnce -= 1 }
        }
        self.records.remove(from: self.entry(index).offset)
        self.heldBytes -= later.heldBytes
        self.entries.removeLast(self.entries.count - index)
        self.appendWaiting(of: other)
        self.appendWaiting(of: filter(later))
    }

    /// Detaches the stored messages up to this number from their share groups, so that they are not reassigned when the
    /// session ends.
    mutating func forgetShares(through number: UInt64) {
        for index in self.entries.indices
        where self.entries[index].message != 0 && self.entries[index].message <= number {
            self.entries[index].share = 0
        }
    }
}
