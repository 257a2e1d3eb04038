import NIOCore
import Protocol

/// A session's queue: its QoS 1 and 2 messages, and any QoS 0 messages that have to wait.
///
/// The queue keeps each message until the client has completed it, retransmits after a reconnect, and can grow far
/// beyond the available memory. It is a value without IO. The shard sends the messages and stores the `changes`.
///
/// ```text
/// oldest                                                                 newest
/// | in flight           | dropped | waiting in memory | tail, only in storage |
/// |<------------------ entries ---------------------->|
///           ^ resendIndex
/// ```
///
/// - A message *in flight* has been sent. Once it is *finished*, it stays as `done` until all before it are finished
///   too. After a reconnect, those from `resendIndex` on have yet to be retransmitted.
/// - A *dropped* message was removed before it was sent, and its memory has not been reclaimed yet.
/// - A *waiting* message has not been sent.
/// - The *tail* consists of the newest waiting messages of a stored session. Only its count and size are in memory.
///
/// All records are in one `RecordBuffer`, to which the entries refer. Sending a message moves a boundary instead of
/// bytes. Acknowledgements nearly always arrive in order, so the buffer is released from its head. A shared payload
/// counts in full towards the sizes of each queue that refers to it, because the queue may be its only holder.
///
/// A stored message has a *number*, which is its key in storage. Numbers increase along the queue, so storage returns
/// the messages in order. Once there is a tail, all new messages join it, so none can overtake it.
///
/// For example, a client goes offline. Its messages are stored, and stay in memory until the queue has used its share.
/// Later ones go to the tail. When the client returns, the messages in flight are retransmitted and the waiting ones
/// follow. Whenever few are left in memory, `QueueTails.read` fetches the next page of the tail.
///
/// Storage does not record that a message was sent, only that it was received (PUBREC) or finished. A stored message
/// gets its packet identifier when it is queued, and a QoS 2 message is sent only once it is stored (`storedThrough`).
/// After a crash, a message is therefore sent again with the same identifier: a duplicate at QoS 1, and one that the
/// client recognizes at QoS 2. If messages of the tail are missing from storage, the shard logs that and skips them.
struct SessionQueue: Sendable {
    /// What a message waits for: its turn to be sent, or the client's next acknowledgement. [MQTT-4.3.2-3],
    /// [MQTT-4.3.3-3]
    enum State: UInt8, Sendable {
        case waiting
        case awaitingAck
        case awaitingReceived
        case awaitingComplete
        case done
    }

    struct Entry: Sendable {
        var offset: UInt64
        var length: UInt32
        var packetID: UInt16 = 0
        var qos: QoS
        var state: State = .waiting
        var retain: Bool
        /// False if the message was sent at once and can never be needed again. It then takes no space in `records`.
        var hasRecord = true
        /// The number of the shared subscription that the message was queued for; 0 for an ordinary subscription.
        var share: UInt16
        var subscriptionIdentifier: UInt32
        /// The number under which the message is stored; 0 if it is not.
        var message: UInt64 = 0

        var options: SendOptions {
            SendOptions(qos: qos, retain: retain, subscriptionIdentifier: subscriptionIdentifier, share: share)
        }
    }

    /// A change to a stored message's delivery.
    enum Change: Sendable {
        case finished(message: UInt64)
        /// The client has sent PUBREC, and PUBCOMP is still to come.
        case received(Entry)
    }

    /// A queue with this many waiting bytes is likely to grow further. It then gets a buffer that grows without
    /// copying, and whose memory returns to the system when it is freed.
    private static let largeBytes = 16 * 1024
    /// The threshold that replaces `largeBytes` for messages in flight. It is higher because most such messages are
    /// soon finished, and each page of a large buffer costs a page fault. Only a client that does not read keeps many
    /// in flight.
    private static let largeInFlightBytes = 96 * 1024
    /// An empty buffer that all queues share until their first message, because even an empty `CircularBuffer`
    /// allocates.
    private static let noEntries: CircularBuffer<Entry> = CircularBuffer(initialCapacity: 1)

    /// The entries in memory, starting with the oldest unfinished one. The first `inFlight` entries have been sent.
    var entries: CircularBuffer<Entry>
    var inFlight = 0
    var unfinishedInFlight = 0
    /// The next entry in flight that must be sent again after a reconnect; equals `inFlight` if there is none.
    var resendIndex = 0
    /// How many entries have left the queue after they were sent.
    var firstPosition: Int = 0
    /// The number of unfinished entries from `resendIndex` on, which have not been sent on this connection yet.
    private(set) var unsentRetransmissions = 0
    /// The number of dropped entries. They lie between the entries in flight and the waiting entries.
    var dropped = 0
    /// QoS 0 messages that have not been sent.
    var atMostOnce = 0
    /// The messages that are only in storage. They are newer than all entries.
    var tail = Tail()
    /// Some dropped messages had packet identifiers, so the identifiers in the queue are not consecutive.
    var hasGaps = false
    /// New packet identifiers stay within the `IdentifierRange` of the last one.
    var staysInRange: Bool = false
    /// Some waiting messages have not been examined for `earliestExpiry`.
    var hasUnknownExpiry: Bool = false
    var lastPacketID: UInt16 = 0
    /// Changes still to be stored. Messages that are not stored have none.
    private(set) var changes: [Change] = []
    var records: RecordBuffer = RecordBuffer()
    /// Bytes of all entries but the dropped ones.
    var heldBytes = 0
    /// The highest number of a stored message. Numbers increase along the queue.
    var lastMessage: UInt64 = 0
    /// QoS 2 messages up to this number are stored, and so may be sent. If the broker sent one and forgot it in a
    /// crash, the client would get it twice. [MQTT-4.3.3-10]
    var storedThrough: UInt64 = 0
    /// No waiting message expires before this time of the broker's clock. It is not raised when messages leave.
    var earliestExpiry: UInt64 = .max
    @OnDemand var packetIDIndex: PacketIDIndex?

    init() {
        self.entries = Self.noEntries
    }

    var isEmpty: Bool { self.entries.isEmpty }
    /// Messages that have not been sent.
    var waitingCount: Int { self.heldWaitingCount + self.tail.count }
    /// Whether messages are still to be sent on this connection, for the first time or again.
    var hasUnsent: Bool { self.waitingCount > 0 || self.unsentRetransmissions > 0 }
    /// The waiting messages that are in memory.
    var heldWaitingCount: Int { self.entries.count - self.inFlight - self.dropped }
    /// Messages that were sent and are not finished: they count against the client's receive maximum.
    var unfinishedCount: Int { self.unfinishedInFlight }
    /// Bytes of all messages, in flight or waiting.
    var byteCount: Int { self.heldBytes + self.tail.bytes }
    /// Memory that the records take, without their shared payloads.
    var reservedBytes: Int { self.records.capacity }

    /// Appends a message.
    mutating func append(
        _ message: MessageView,
        _ options: SendOptions,
        storedAs number: UInt64 = 0,
        keepsOrigin: Bool = false
    ) {
        let offset: UInt64 = self.records.end
        let length = self.appendRecord(of: message, qos: options.qos, keepsOrigin: keepsOrigin)
        self.heldBytes += length
        var entry = Entry(offset: offset, length: length, options)
        if number != 0 { self.setNumber(number, of: &entry) }
        if options.qos == .atMostOnce { self.atMostOnce += 1 }
        self.noteExpiry(message.expiry)
        self.entries.append(entry)
    }

    /// - Parameter expiry: 0 for a message that never expires.
    @inline(__always)
    mutating func noteExpiry(_ expiry: UInt64) {
        if expiry != 0 { self.earliestExpiry = min(self.earliestExpiry, expiry) }
    }

    /// Appends the message's record to `records`, and returns the record's length.
    @inline(__always)
    mutating func appendRecord(of message: MessageView, qos: QoS, keepsOrigin: Bool = false) -> Int {
        let start: Int = self.records.inlineCount
        if start > Self.largeBytes, self.records.capacity < ProcessMemory.largeBlockBytes,
            start > Self.largeInFlightBytes || self.waitingMemory > Self.largeBytes
        {
            self.records.reserveCapacity(ProcessMemory.largeBlockBytes)
        }
        return self.records.append(message, qos: qos, keepsOrigin: keepsOrigin)
    }

    /// Sets an entry's storage number. The entry also gets its packet identifier now, so that sending it needs no write
    /// to storage.
    mutating func setNumber(_ number: UInt64, of entry: inout Entry) {
        assert(number > self.lastMessage, "numbers rise")
        self.lastMessage = number
        entry.message = number
        if entry.packetID == 0 { entry.packetID = self.nextPacketID() }
    }

    /// Returns the next packet identifier. Identifiers are consecutive, which keeps those in flight distinct and lets
    /// `find` avoid a search.
    mutating func nextPacketID() -> UInt16 {
        self.lastPacketID = self.packetID(after: self.lastPacketID)
        return self.lastPacketID
    }

    @inline(__always)
    mutating func packetID(after last: UInt16) -> UInt16 {
        let size: UInt16 = self.staysInRange ? IdentifierRange.size : .max
        return last & size == size ? last - size + 1 : last + 1
    }

    /// Whether the next waiting message may be sent, to a client that accepts `window` messages in flight.
    ///
    /// Messages that an earlier connection left in flight come first, and count whether or not they were retransmitted.
    /// A finished message stays in the queue until all before it are finished, so the total in flight is bounded too.
    /// Otherwise the identifiers could wrap around and collide.
    ///
    /// Without `mutating`, each call would copy the whole queue.
    @inline(__always)
    mutating func canSend(window: Int) -> Bool {
        self.heldWaitingCount > 0 && self.hasRoom(inWindow: window)
            && (self.lastMessage == 0 && !self.hasGaps || self.mayNextBeSent())
    }

    @inline(__always)
    mutating func hasRoom(inWindow window: Int) -> Bool {
        self.unfinishedInFlight < window && self.unsentRetransmissions == 0
            && self.inFlight < min(max(1024, 2 * window), self.staysInRange ? Int(IdentifierRange.size) - 1 : 65_534)
    }

    /// False if the next message is a QoS 2 message that has yet to reach storage, or if its packet identifier is still
    /// in flight, which can happen when identifiers are not consecutive.
    private mutating func mayNextBeSent() -> Bool {
        let next = self.entry(self.inFlight + self.dropped)
        guard next.qos != .exactlyOnce || next.message <= self.storedThrough else { return false }
        guard next.packetID != 0, self.inFlight > 0 else { return true }
        if next.packetID != self.packetID(after: self.entry(self.inFlight - 1).packetID) { self.hasGaps = true }
        return !self.hasGaps || self.isFree(next.packetID)
    }

    /// Sends the next waiting message: gives it a packet identifier and hands it to `body`.
    ///
    /// `canSend` must be true. If `body` returns false the message has expired, and is finished without being sent.
    mutating func sendNext(_ body: (Entry, RecordView) -> Bool) {
        assert(self.heldWaitingCount > 0, "only a waiting message in memory can be sent")
        let index = self.entries.index(self.entries.startIndex, offsetBy: self.inFlight)
        if self.dropped > 0 {
            // Swap the message with the first dropped entry, so that the entries in flight stay contiguous.
            self.entries.swapAt(index, self.entries.index(index, offsetBy: self.dropped))
        }
        self.inFlight += 1
        self.resendIndex = self.inFlight
        self.unfinishedInFlight += 1
        if self.entries[index].packetID == 0, self.entries[index].qos != .atMostOnce {
            self.entries[index].packetID = self.nextPacketID()
        }
        self.entries[index].state = self.entries[index].qos == .atLeastOnce ? .awaitingAck : .awaitingReceived
        let entry = self.entries[index]
        var isSent = true
        self.withRecord(of: entry) { isSent = body(entry, $0) }
        if !isSent || entry.qos == .atMostOnce { self.finish(index) }
    }

    /// Handles a PUBACK. Returns false if no message is waiting for it. [MQTT-4.3.2-3]
    mutating func onAck(_ packetID: UInt16) -> Bool {
        guard let index = self.find(packetID), self.entries[index].state == .awaitingAck else { return false }
        self.finish(index)
        return true
    }

    /// Handles a PUBREC, after which the client must get PUBREL. If the PUBREC reports an error, the message is
    /// finished instead. [MQTT-4.3.3-4]
    mutating func onReceived(_ packetID: UInt16, isError: Bool) -> Bool {
        guard let index = self.find(packetID) else { return false }
        switch self.entries[index].state {
        case .awaitingReceived:
            if isError {
                self.finish(index)
            } else {
                self.entries[index].state = .awaitingComplete
                if self.entries[index].message != 0 { self.changes.append(.received(self.entries[index])) }
            }
            return true
        case .awaitingComplete: return !isError
        case .waiting, .awaitingAck, .done: return false
        }
    }

    mutating func setPacketID(_ packetID: UInt16, at index: CircularBuffer<Entry>.Index) {
        self.entries[index].packetID = packetID
        // `.received` serves here too, because it stores the whole entry, whatever its state.
        if self.entries[index].message != 0 { self.changes.append(.received(self.entries[index])) }
    }

    /// Handles a PUBCOMP. Returns false if no message is waiting for it. [MQTT-4.3.3-5]
    mutating func onComplete(_ packetID: UInt16) -> Bool {
        guard let index = self.find(packetID), self.entries[index].state == .awaitingComplete else { return false }
        self.finish(index)
        return true
    }

    /// For an acknowledgement that was not accepted, returns the kind that its message is waiting for; nil if the
    /// client has made no protocol error.
    ///
    /// There is no error if the message has not been sent on this connection, because the acknowledgement then refers
    /// to a message that had the same identifier on an earlier connection. A client may also repeat PUBREC until it
    /// gets PUBREL.
    mutating func kindDue(insteadOf kind: AckKind, _ packetID: UInt16) -> AckKind? {
        guard let index = self.find(packetID),
            self.entries.distance(from: self.entries.startIndex, to: index) < self.resendIndex
        else { return nil }
        switch self.entries[index].state {
        case .awaitingAck: return kind == .pubAck ? nil : .pubAck
        case .awaitingReceived: return kind == .pubRec ? nil : .pubRec
        case .awaitingComplete: return kind == .pubAck ? .pubComp : nil
        case .waiting, .done: return nil
        }
    }

    /// Marks all messages in flight for retransmission, because the client has reconnected. [MQTT-4.4.0-1]
    mutating func onReconnect() {
        self.resendIndex = 0
        self.unsentRetransmissions = self.unfinishedInFlight
    }

    /// Whether the next entry in flight may be sent again. The new connection may have a smaller window than the
    /// earlier connection, but a PUBREL does not count against the window. [MQTT-3.3.4-9]
    mutating func canResend(window: Int) -> Bool {
        while self.resendIndex < self.inFlight {
            switch self.entry(self.resendIndex).state {
            case .done: self.resendIndex += 1
            case .awaitingComplete: return true
            case .waiting, .awaitingAck, .awaitingReceived:
                return self.unfinishedInFlight - self.unsentRetransmissions < window
            }
        }
        return false
    }

    /// Sends the next entry in flight again, in the original order. [MQTT-4.6.0-5]
    ///
    /// `canResend` must be true. If `body` returns false the message can never be sent, and is finished.
    mutating func resendNext(_ body: (Entry, RecordView) -> Bool) {
        assert(self.resendIndex < self.inFlight, "only a message in flight is retransmitted")
        let index = self.entries.index(self.entries.startIndex, offsetBy: self.resendIndex)
        self.resendIndex += 1
        self.unsentRetransmissions -= 1
        let entry = self.entries[index]
        var isSent = true
        self.withRecord(of: entry) { isSent = body(entry, $0) }
        if !isSent { self.finish(index) }
    }

    func entry(_ offset: Int) -> Entry {
        self.entries[self.entries.index(self.entries.startIndex, offsetBy: offset)]
    }

    /// Returns the waiting messages, except for retransmissions that a session already has from its failed primary's
    /// replica.
    ///
    /// - Parameter failedPrimary: that session's `SessionState.failedPrimary`.
    func withoutRepeated(_ failedPrimary: FailedPrimary?) -> SessionQueue {
        var hasOrigins = false
        self.forEachWaiting { hasOrigins = hasOrigins || MessageRecord.read($1)?.isRetransmitted == true }
        guard hasOrigins else { return self }
        var rest = SessionQueue()
        self.forEachWaiting { entry, record in
            guard let message = MessageRecord.read(record), failedPrimary?.hasReplicated(message) != true else {
                return
            }
            rest.append(message, entry.options)
        }
        return rest
    }

    /// Appends the waiting messages of another queue.
    mutating func appendWaiting(of other: SessionQueue) {
        other.forEachWaiting { entry, record in
            var copy = entry
            copy.offset = self.records.end
            self.records.append(record)
            self.heldBytes += record.count
            if copy.qos == .atMostOnce { self.atMostOnce += 1 }
            self.noteExpiry(MessageRecord.expiry(of: record))
            self.entries.append(copy)
        }
    }

    func forEachWaiting(_ body: (Entry, RecordView) -> Void) {
        for entry in self.entries.dropFirst(self.inFlight + self.dropped) {
            self.withRecord(of: entry) { body(entry, $0) }
        }
    }

    /// Drops the oldest waiting message. False if none is in memory.
    mutating func dropOldestWaiting() -> Bool {
        guard self.heldWaitingCount > 0 else { return false }
        self.markOldestDropped()
        self.releaseDropped()
        return true
    }

    /// Marks the oldest waiting message as dropped. The caller must then call `releaseDropped`.
    mutating func markOldestDropped() {
        assert(self.heldWaitingCount > 0, "only a waiting message in memory can be dropped")
        let index = self.entries.index(self.entries.startIndex, offsetBy: self.inFlight + self.dropped)
        self.heldBytes -= Int(self.entries[index].length)
        if self.entries[index].qos == .atMostOnce { self.atMostOnce -= 1 }
        self.entries[index].state = .done
        if self.entries[index].message != 0 {
            self.changes.append(.finished(message: self.entries[index].message))
            self.hasGaps = true
        }
        self.dropped += 1
    }

    mutating func releaseDropped() {
        let waste = self.records.count - self.heldBytes
        if self.inFlight == 0 {
            self.releaseHead()
        } else if waste > self.heldBytes + 4096 || self.dropped > self.entries.count / 2 + 64 {
            self.compact()
        }
    }

    /// Frees unused memory: that of dropped messages, and the spare capacity of a queue that was once longer.
    mutating func compact() {
        guard !self.entries.isEmpty else { return self.releaseEmptyBuffers() }
        var kept = CircularBuffer<Entry>(initialCapacity: self.entries.count - self.dropped + 1)
        var records: RecordBuffer = RecordBuffer(replacing: self.records, recordBytes: self.heldBytes)
        for (place, entry) in self.entries.enumerated() where !(self.inFlight..<self.inFlight + self.dropped ~= place) {
            var entry = entry
            let offset = records.end
            self.withRecord(of: entry) { records.append($0) }
            entry.offset = offset
            kept.append(entry)
        }
        self.entries = kept
        self.records = records
        self.dropped = 0
    }

    mutating func releaseEmptyBuffers() {
        if self.changes.isEmpty { self.changes = [] }
        guard self.entries.isEmpty else { return }
        self.entries = Self.noEntries
        self.records.removeAll(keepingCapacityUpTo: 0)
    }

    // MARK: Storing

    var hasChanges: Bool { !self.changes.isEmpty }

    mutating func noteFinished(_ message: UInt64) {
        self.changes.append(.finished(message: message))
    }

    /// Clears the changes once they have been added to the journal.
    mutating func forgetChanges() {
        self.changes.removeAll(keepingCapacity: !self.entries.isEmpty)
    }

    // MARK: Shared subscriptions

    /// Whether a message for this shared subscription may be unfinished. Always true if there is a tail, whose contents
    /// are unknown.
    func holds(share: UInt16) -> Bool {
        self.tail.count > 0 || self.entries.contains { $0.share == share && $0.state != .done }
    }

    func withRecord(of entry: Entry, _ body: (RecordView) -> Void) {
        guard entry.hasRecord else { return body(.empty) }
        self.records.withRecord(at: entry.offset, length: Int(entry.length), body)
    }

    mutating func finish(_ index: CircularBuffer<Entry>.Index) {
        assert(self.entries[index].state != .done, "a message is finished only once")
        if self.entries[index].qos == .atMostOnce { self.atMostOnce -= 1 }
        self.entries[index].state = .done
        if self.entries[index].message != 0 {
            self.changes.append(.finished(message: self.entries[index].message))
        }
        self.unfinishedInFlight -= 1
        // A client may acknowledge a message that this connection has not sent again yet.
        if self.entries.distance(from: self.entries.startIndex, to: index) >= self.resendIndex {
            self.unsentRetransmissions -= 1
        }
        self.releaseHead()
    }

    mutating func releaseHead() {
        while let first = self.entries.first, first.state == .done {
            self.entries.removeFirst()
            if self.inFlight > 0 {
                self.heldBytes -= Int(first.length)
                self.inFlight -= 1
                self.firstPosition &+= 1
                self.resendIndex = max(0, self.resendIndex - 1)
            } else {
                self.dropped -= 1
            }
        }
        if self.inFlight == 0 {
            self.hasGaps = false
            if self._packetIDIndex.isAllocated { self.packetIDIndex = nil }
        }
        guard let first = self.entries.first else {
            // An idle session must not keep the memory of a burst.
            if self.entries.capacity > 1024 { self.entries = Self.noEntries }
            return self.records.removeAll(keepingCapacityUpTo: 16 * 1024)
        }
        self.records.remove(before: first.offset)
    }
}

extension SessionQueue.Entry {
    @inline(__always)
    init(offset: UInt64 = 0, length: Int, _ options: SendOptions) {
        (self.offset, self.length, self.qos, self.retain) = (offset, UInt32(length), options.qos, options.retain)
        (self.share, self.subscriptionIdentifier) = (options.share, options.subscriptionIdentifier)
    }
}
