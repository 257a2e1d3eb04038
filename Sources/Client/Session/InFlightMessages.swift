import Protocol

/// The QoS 1 and 2 messages that the server has not acknowledged, in the order in which they were first sent.
struct InFlightMessages {
    struct Entry {
        let packetID: UInt16
        var message: OutgoingMessage
        /// The server has sent PUBREC, and the client has responded with PUBREL.
        var isReleased = false
        /// Whether it was sent on the present connection.
        var isSent = true
        /// The exchange is complete. The entry stays until all earlier ones are complete too.
        var isSettled = false
    }

    private var entries = ShrinkingDeque<Entry>()
    /// The number of messages in flight on the current connection.
    private(set) var sentCount = 0
    /// The index of the first entry that was not sent on the current connection.
    private var nextToRepeat = 0
    private var lastPacketID: UInt16 = 0

    var isEmpty: Bool { self.entries.isEmpty }
    /// Includes settled entries that wait for earlier ones.
    var count: Int { self.entries.count }

    /// The messages whose exchanges are not complete.
    var unsettled: [OutgoingMessage] { self.entries.all.filter { !$0.isSettled }.map(\.message) }

    /// Returns an identifier that is used by neither a message in flight nor a pending request.
    mutating func newPacketID(besides isTaken: (UInt16) -> Bool) -> UInt16 {
        var hasReachedOldest = false
        while true {
            self.lastPacketID = self.lastPacketID == .max ? 1 : self.lastPacketID + 1
            // Identifiers are assigned in sequence, so after wrapping around, the first one in use is the oldest
            // message's.
            if !self.entries.isEmpty, self.entries[0].packetID == self.lastPacketID { hasReachedOldest = true }
            if hasReachedOldest, self.offset(of: self.lastPacketID) != nil { continue }
            if !isTaken(self.lastPacketID) { return self.lastPacketID }
        }
    }

    mutating func append(_ message: OutgoingMessage, as packetID: UInt16) {
        self.entries.append(Entry(packetID: packetID, message: message))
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
            self.lastPacketID = message.packetID
        }
    }

    /// Whether there is a message with this identifier.
    func has(_ packetID: UInt16) -> Bool { self.offset(of: packetID) != nil }

    mutating func release(_ packetID: UInt16) {
        guard let offset = self.offset(of: packetID) else { return }
        self.entries[offset].isReleased = true
    }

    /// - Returns: the receipt to notify.
    mutating func settle(_ packetID: UInt16) -> (any DeliveryReceipt)? {
        guard let offset = self.offset(of: packetID) else { return nil }
        let receipt = self.entries[offset].message.receipt
        if self.entries[offset].isSent { self.sentCount -= 1 }
        self.entries[offset].isSettled = true
        while !self.entries.isEmpty, self.entries[0].isSettled {
            _ = self.entries.popFirst()
            self.nextToRepeat -= 1
        }
        return receipt
    }

    /// Marks all unsettled messages for retransmission.
    mutating func onDisconnected() {
        self.entries.removeAll { $0.isSettled }
        for offset in 0..<self.entries.count { self.entries[offset].isSent = false }
        self.sentCount = 0
        self.nextToRepeat = 0
    }

    /// The server has lost the session, so released messages must be published again.
    mutating func onSessionLost() {
        for offset in 0..<self.entries.count { self.entries[offset].isReleased = false }
    }

    /// The next one to be sent again.
    mutating func nextRepeated() -> Entry? {
        while self.nextToRepeat < self.entries.count {
            let offset = self.nextToRepeat
            self.nextToRepeat += 1
            if self.entries[offset].isSettled { continue }
            self.entries[offset].isSent = true
            self.sentCount += 1
            return self.entries[offset]
        }
        return nil
    }

    /// Identifiers are assigned in sequence with few gaps, so an entry is at or shortly before the offset that its
    /// identifier implies.
    private func offset(of packetID: UInt16) -> Int? {
        guard !self.entries.isEmpty else { return nil }
        // There are 65,535 identifiers, because 0 is not valid.
        let distance = (Int(packetID) - Int(self.entries[0].packetID) + 65_535) % 65_535
        var offset = min(distance, self.entries.count - 1)
        while offset >= 0 {
            if self.entries[offset].packetID == packetID { return self.entries[offset].isSettled ? nil : offset }
            offset -= 1
        }
        return nil
    }
}
