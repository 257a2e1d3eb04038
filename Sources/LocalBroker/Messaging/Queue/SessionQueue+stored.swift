import NIOCore
import Protocol

extension SessionQueue.Entry {
    /// A delivery as it was stored, without its record; nil if it is malformed.
    init?(_ stored: Stored.Delivery) {
        guard let qos = QoS(rawValue: stored.qos), stored.packetID != 0 else { return nil }
        self.init(
            offset: 0,
            length: stored.size,
            packetID: stored.packetID,
            qos: qos,
            state: stored.isReceived && qos == .exactlyOnce ? .awaitingComplete : .waiting,
            retain: stored.retain,
            share: stored.share,
            subscriptionIdentifier: stored.identifier,
            message: stored.message
        )
    }
}

/// Messages that are stored and so outlive the process.
extension SessionQueue {
    var last: Entry? { self.entries.last }

    /// Numbers of the messages that are stored and not finished.
    var storedMessages: [UInt64] {
        self.entries.compactMap { $0.message != 0 && $0.state != .done ? $0.message : nil }
    }

    /// The change that deletes the session from storage. Its messages in memory must be deleted one by one first.
    func endOfSession(_ number: UInt64) -> JournalEntry {
        self.tail.count > 0 ? .endSession(number, tailAfter: self.tail.after) : .deleteSession(number)
    }

    /// Marks the messages as no longer stored, and forgets the tail.
    mutating func forgetNumbers() {
        for index in self.entries.indices { self.entries[index].message = 0 }
        self.tail = Tail()
        self.storedThrough = .max
    }

    enum Part { case inFlight, waiting }

    /// Assigns numbers to the messages that arrived before the session was stored. Those in flight came from another
    /// node, and keep their packet identifiers. Later messages must not have numbers yet.
    mutating func numberUnstored(
        _ part: Part,
        _ next: (_ record: RecordView, _ last: UInt64) -> UInt64,
        _ body: (Entry, RecordView) -> Void
    ) {
        let offsets: Range<Int> =
            part == .waiting ? self.inFlight + self.dropped..<self.entries.count : 0..<self.inFlight
        for offset in offsets where self.entry(offset).state != .done && self.entry(offset).message == 0 {
            var entry = self.entry(offset)
            var number: UInt64 = 0
            self.withRecord(of: entry) { number = next($0, self.lastMessage) }
            self.setNumber(number, of: &entry)
            self.entries[self.entries.index(self.entries.startIndex, offsetBy: offset)] = entry
            self.withRecord(of: entry) { body(entry, $0) }
        }
    }

    /// Appends a message from storage, at startup or from the tail.
    ///
    /// If the client has sent PUBREC for the message, all earlier messages were sent too, and are treated as in flight.
    mutating func restore(_ record: RecordView, _ entry: Entry) {
        var entry = entry
        entry.offset = self.records.end
        entry.length = UInt32(record.count)
        self.records.append(record)
        self.heldBytes += record.count
        if entry.qos == .atMostOnce { self.atMostOnce += 1 }
        self.noteExpiry(MessageRecord.expiry(of: record))
        self.entries.append(entry)
        self.storedThrough = max(self.storedThrough, entry.message)
        if entry.message > self.lastMessage {
            self.lastMessage = entry.message
            self.lastPacketID = entry.packetID
        }
        if entry.state == .awaitingComplete { self.markSent(through: entry.message) }
    }

    /// Treats the restored messages up to this number as in flight.
    mutating func markSent(through number: UInt64) {
        while self.inFlight < self.entries.count, self.entry(self.inFlight).message <= number {
            let index = self.entries.index(self.entries.startIndex, offsetBy: self.inFlight)
            self.inFlight += 1
            switch self.entries[index].qos {
            case .atMostOnce:
                self.entries[index].state = .done
                self.atMostOnce -= 1
                if self.entries[index].message != 0 { self.noteFinished(self.entries[index].message) }
                continue
            case .atLeastOnce: self.entries[index].state = .awaitingAck
            case .exactlyOnce:
                if self.entries[index].state == .waiting { self.entries[index].state = .awaitingReceived }
            }
            self.unfinishedInFlight += 1
        }
        self.resendIndex = self.inFlight
        self.releaseHead()
    }
}
