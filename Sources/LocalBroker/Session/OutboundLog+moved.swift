import NIOCore
import Protocol

/// Messages that come with their session from another node.
extension OutboundLog {
    /// Calls `body` for each message that the client has not completed, in order. QoS 0 messages do not move.
    func forEachUnfinished(_ body: (Entry, UnsafeRawBufferPointer) -> Void) {
        for entry in self.entries where entry.state != .done && entry.qos != .atMostOnce {
            self.withBytes(of: entry) { body(entry, $0) }
        }
    }

    /// The packet identifiers of QoS 2 that the client may be holding. Whether a message was sent is not stored, so the first
    /// waiting ones count too.
    fileprivate var unreleased: [UInt16] {
        self.entries.prefix(self.inFlight + 1024).filter {
            $0.qos == .exactlyOnce && $0.state != .done && $0.packetID != 0
        }.map(\.packetID)
    }

    /// Appends a message in the state that it had on the other node: in flight or waiting.
    ///
    /// - Returns: false if that state is impossible here.
    mutating func add(moved record: UnsafeRawBufferPointer, _ entry: Entry) -> Bool {
        guard MessageRecord.read(record) != nil else { return false }
        var entry = entry
        entry.offset = self.base + UInt64(self.bytes.readableBytes)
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
        self.bytes.writeBytes(record)
        self.heldBytes += record.count
        self.entries.append(entry)
        return true
    }

    /// Appends the messages of another log that its client has not got, all as waiting. QoS 2 messages that it has
    /// received are left out.
    ///
    /// - Parameter share: translates the other log's numbers of shared subscriptions into this one's.
    mutating func appendUndelivered(of other: OutboundLog, share: (UInt16) -> UInt16) {
        other.forEachUnfinished { entry, record in
            guard entry.state != .awaitingComplete else { return }
            var copy = entry
            copy.state = .waiting
            copy.packetID = 0
            copy.message = 0
            copy.share = entry.share == 0 ? 0 : share(entry.share)
            _ = self.add(moved: record, copy)
        }
    }

    /// Puts the waiting messages of another log behind the first `count` that wait here. Those that follow must not be stored
    /// yet.
    mutating func insertWaiting(of other: OutboundLog, after count: Int) {
        let index = self.inFlight + self.dropped + count
        guard index < self.entries.count else { return self.appendWaiting(of: other) }
        var later = OutboundLog()
        for entry in self.entries.dropFirst(index) {
            self.withBytes(of: entry) { _ = later.add(moved: $0, entry) }
            if entry.qos == .atMostOnce { self.atMostOnce -= 1 }
        }
        self.bytes.moveWriterIndex(to: self.bytes.readerIndex + Int(self.entry(index).offset - self.base))
        self.heldBytes -= later.heldBytes
        self.entries.removeLast(self.entries.count - index)
        self.appendWaiting(of: other)
        self.appendWaiting(of: later)
    }

    /// No other member of a share group gets the stored messages up to this number when the session ends.
    mutating func forgetShares(through number: UInt64) {
        for index in self.entries.indices
        where self.entries[index].message != 0 && self.entries[index].message <= number {
            self.entries[index].share = 0
        }
    }

    /// Gives stored numbers to messages in flight that came from another node. They keep their packet identifiers.
    /// Later messages must not have numbers yet.
    mutating func numberMoved(
        _ next: (_ last: UInt64) -> UInt64,
        _ body: (Entry, UnsafeRawBufferPointer) -> Void
    ) {
        for offset in 0..<self.inFlight where self.entry(offset).state != .done && self.entry(offset).message == 0 {
            var entry = self.entry(offset)
            self.setNumber(next(self.lastMessage), of: &entry)
            self.entries[self.entries.index(self.entries.startIndex, offsetBy: offset)] = entry
            self.withBytes(of: entry) { body(entry, $0) }
        }
    }
}

extension SessionState {
    /// Adds the subscriptions that the same client had at another node and that are missing here.
    ///
    /// - Returns: its messages, which belong behind those that are here.
    mutating func unite(_ other: SessionState) -> OutboundLog {
        for (filter, held) in other.subscriptions where self.subscriptions[filter] == nil {
            self.subscriptions[filter] = held
            self.filterBytes += filter.bytes.count
            self.retained += other.retained.filter { $0.filter == filter.bytes }
        }
        for packetID in other.log.unreleased + other.owedReleases.all { _ = self.owedReleases.insert(packetID) }
        var shares = self.shares
        var messages = OutboundLog()
        messages.appendUndelivered(of: other.log) { number in
            other.shares.filter(number).flatMap { shares.assign($0) } ?? 0
        }
        for (_, filter) in other.shares.all where self.subscriptions[FilterKey(filter)] != nil {
            _ = shares.assign(filter)
        }
        self.shares = shares
        return messages
    }
}
