import Protocol

/// The QoS 1 and 2 messages that the server has not acknowledged, in the order in which they were first sent.
struct InFlightMessages {
    struct Entry {
        let packetID: UInt16
        var message: OutgoingMessage
        /// The client has sent PUBREL, in response to PUBREC or because it cannot send the message again.
        var isReleased = false
        /// Whether the message was sent on the current connection.
        var isSent = true
        /// The exchange is complete. The entry stays until all earlier ones are complete too.
        var isSettled = false
        /// Whether the message was sent in the server's current session.
        var isInSession: Bool = true
        /// How many connections have ended while this was the oldest message.
        var lostConnections: Int32 = 0
    }

    private var entries = ShrinkingDeque<Entry>()
    /// The number of messages in flight on the current connection.
    private(set) var sentCount = 0
    /// The number of packet identifiers that messages use.
    private(set) var unsettledCount: Int = 0
    /// The index of the first entry that was not sent on the current connection.
    private var nextToRepeat = 0
    private var lastPacketID: UInt16 = 0
    /// Whether the entries' identifiers, followed by `lastPacketID`, are in ascending order from the oldest entry's.
    /// The order breaks if the identifiers wrap around while the oldest message is in flight. Until it is restored,
    /// lookups search all entries, and settled entries are removed at once to keep that search short.
    private var isInSequence: Bool = true

    var isEmpty: Bool { self.entries.isEmpty }
    /// The number of entries, including settled entries that are kept until the earlier ones are settled.
    var count: Int { self.entries.count }

    var lostConnectionsOfOldest: Int { self.entries.isEmpty ? 0 : Int(self.entries[0].lostConnections) }

    /// The messages whose exchanges are not complete.
    var unsettled: [OutgoingMessage] { self.entries.all.filter { !$0.isSettled }.map(\.message) }

    /// Returns an identifier that is used by neither a message in flight nor a pending request. There must be one.
    mutating func newPacketID(besides isTaken: (UInt16) -> Bool) -> UInt16 {
        // Filled at the first collision, so that each further candidate does not cost a search of all entries.
        var used: Set<UInt16>?
        while true {
            self.lastPacketID = self.lastPacketID == .max ? 1 : self.lastPacketID + 1
            // Identifiers are assigned in sequence, so after wrapping around, the first identifier that is still in use
            // belongs to the oldest message.
            if !self.entries.isEmpty, self.entries[0].packetID == self.lastPacketID {
                self.removeSettled()
                continue
            }
            if !self.isInSequence, used?.contains(self.lastPacketID) ?? self.has(self.lastPacketID) {
                if used == nil { used = Set(self.entries.all.map(\.packetID)) }
                continue
            }
            if !isTaken(self.lastPacketID) { return self.lastPacketID }
        }
    }

    mutating func append(_ message: OutgoingMessage, as packetID: UInt16) {
        self.entries.append(Entry(packetID: packetID, message: message))
        self.unsettledCount += 1
        self.sentCount += 1
        self.nextToRepeat += 1
    }

    /// Restores the messages that an earlier process had in flight.
    mutating func restore(_ messages: [QueueContents.InFlight]) {
        for message in messages {
            var entry = Entry(packetID: message.packetID, message: message.message)
            entry.isReleased = message.isReleased
            entry.isSent = false
            self.entries.append(entry)
            self.unsettledCount += 1
            self.lastPacketID = message.packetID
        }
        self.removeSettled()
    }

    /// Whether there is a message with this identifier.
    func has(_ packetID: UInt16) -> Bool { self.offset(of: packetID) != nil }

    mutating func release(_ packetID: UInt16) {
        guard let offset = self.offset(of: packetID) else { return }
        self.entries[offset].isReleased = true
    }

    /// Gives up a message, but keeps its identifier in flight until the server responds to PUBREL.
    ///
    /// - Returns: the receipt to notify.
    mutating func abandon(_ packetID: UInt16) -> (any DeliveryReceipt)? {
        guard let offset = self.offset(of: packetID) else { return nil }
        self.entries[offset].isReleased = true
        return self.entries[offset].message.receipt.take()
    }

    /// - Returns: the receipt to notify.
    mutating func settle(_ packetID: UInt16) -> (any DeliveryReceipt)? {
        guard let offset = self.offset(of: packetID) else { return nil }
        let receipt = self.entries[offset].message.receipt
        if self.entries[offset].isSent { self.sentCount -= 1 }
        self.entries[offset].isSettled = true
        self.unsettledCount -= 1
        while !self.entries.isEmpty, self.entries[0].isSettled {
            _ = self.entries.popFirst()
            // The server may acknowledge a message that this connection has not sent again yet.
            self.nextToRepeat = max(0, self.nextToRepeat - 1)
        }
        if !self.isInSequence { self.removeSettled() }
        return receipt
    }

    /// Removes all settled entries, and determines whether the others are in sequence.
    private mutating func removeSettled() {
        self.nextToRepeat = (0..<self.nextToRepeat).count { !self.entries[$0].isSettled }
        self.entries.removeAll { $0.isSettled }
        self.isInSequence = (0..<self.entries.count).allSatisfy { offset in
            let next = offset + 1 < self.entries.count ? self.entries[offset + 1].packetID : self.lastPacketID
            return self.distance(to: self.entries[offset].packetID) <= self.distance(to: next)
        }
    }

    /// Marks all unsettled messages for retransmission.
    mutating func onDisconnected() {
        if !self.entries.isEmpty { self.entries[0].lostConnections &+= 1 }
        self.removeSettled()
        for offset in 0..<self.entries.count { self.entries[offset].isSent = false }
        self.sentCount = 0
        self.nextToRepeat = 0
    }

    /// The server has lost the session, so released messages must be published again.
    mutating func onSessionLost() {
        for offset in 0..<self.entries.count {
            self.entries[offset].isReleased = false
            self.entries[offset].isInSession = false
        }
    }

    /// Marks the next entry to retransmit as sent, and returns its state from before that change.
    mutating func nextRepeated() -> Entry? {
        while self.nextToRepeat < self.entries.count {
            let offset = self.nextToRepeat
            self.nextToRepeat += 1
            let entry = self.entries[offset]
            if entry.isSettled { continue }
            self.entries[offset].isSent = true
            self.entries[offset].isInSession = true
            self.sentCount += 1
            return entry
        }
        return nil
    }

    /// How far an identifier follows the oldest entry's. There are 65,535 identifiers, because 0 is not valid.
    private func distance(to packetID: UInt16) -> Int {
        (Int(packetID) - Int(self.entries[0].packetID) + 65_535) % 65_535
    }

    /// Returns the offset of the entry with this identifier. Identifiers in sequence have few gaps, so an entry is at
    /// or shortly before the offset that its identifier implies.
    private func offset(of packetID: UInt16) -> Int? {
        guard !self.entries.isEmpty else { return nil }
        guard self.isInSequence else { return (0..<self.entries.count).first { self.entries[$0].packetID == packetID } }
        var offset = min(self.distance(to: packetID), self.entries.count - 1)
        while offset >= 0 {
            if self.entries[offset].packetID == packetID { return self.entries[offset].isSettled ? nil : offset }
            offset -= 1
        }
        return nil
    }
}
