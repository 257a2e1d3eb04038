import Protocol

/// An incoming QoS 1 or 2 message, which its readers must finish before it is acknowledged.
struct IncomingMessage: Hashable, Sendable {
    /// A sequence number that continues across connections.
    var number: UInt64
    var packetID: UInt16
    var qos: QoS
}

/// Tracks the acknowledgements owed to the server, which are sent in the order of the messages. [MQTT-4.6.0-2]
///
/// Readers get a QoS 2 message only once, even if a connection ends before its PUBREC and the server redelivers it.
struct IncomingMessages {
    private struct Entry {
        var packetID: UInt16
        var qos: QoS
        /// The number of readers that have not finished the message.
        var readers: Int
        var reason = ReasonCode.success
    }

    /// A QoS 2 message of an earlier connection that readers still have.
    private struct CarriedOver {
        var number: UInt64
        var readers: Int
        /// The sequence number of the message's redelivery, whose entry waits to be acknowledged.
        var redelivery: UInt64?
    }

    /// The unacknowledged messages of the current connection.
    private var entries = ShrinkingDeque<Entry>()
    /// The sequence number of the first element of `entries`.
    private(set) var first: UInt64 = 1
    private var carriedOver: [UInt16: CarriedOver] = [:]
    /// The identifiers of finished QoS 2 messages.
    var finished = FinishedIdentifiers()

    /// The number of unacknowledged messages.
    var count: Int { self.entries.count }

    /// Records an incoming message.
    ///
    /// - Returns: nil if it is a QoS 2 message that readers have already received.
    mutating func add(packetID: UInt16, qos: QoS, readers: Int) -> IncomingMessage? {
        let number = self.first + UInt64(self.entries.count)
        if qos == .exactlyOnce {
            if self.finished.contains(packetID) {
                self.entries.append(Entry(packetID: packetID, qos: qos, readers: 0))
                return nil
            }
            if self.carriedOver[packetID] != nil {
                self.carriedOver[packetID]?.redelivery = number
                self.entries.append(Entry(packetID: packetID, qos: qos, readers: 1))
                return nil
            }
        }
        self.entries.append(Entry(packetID: packetID, qos: qos, readers: readers))
        return IncomingMessage(number: number, packetID: packetID, qos: qos)
    }

    /// A reader has finished a message.
    ///
    /// - Returns: false if the message's connection has closed, so that the server will redeliver the message.
    mutating func finish(_ incoming: IncomingMessage, reason: ReasonCode) -> Bool {
        if self.finishEntry(incoming.number, reason) { return true }
        guard incoming.qos == .exactlyOnce, var carriedOver = self.carriedOver[incoming.packetID],
            carriedOver.number == incoming.number
        else { return false }
        carriedOver.readers -= 1
        guard carriedOver.readers == 0 else {
            self.carriedOver[incoming.packetID] = carriedOver
            return true
        }
        self.carriedOver[incoming.packetID] = nil
        self.finished.insert(incoming.packetID)
        if let redelivery = carriedOver.redelivery { _ = self.finishEntry(redelivery, reason) }
        return true
    }

    private mutating func finishEntry(_ number: UInt64, _ reason: ReasonCode) -> Bool {
        guard number >= self.first, number < self.first + UInt64(self.entries.count) else { return false }
        let index = Int(number - self.first)
        self.entries[index].readers -= 1
        if reason.isError { self.entries[index].reason = reason }
        let entry = self.entries[index]
        if entry.qos == .exactlyOnce, entry.readers <= 0, !entry.reason.isError { self.finished.insert(entry.packetID) }
        return true
    }

    /// The next acknowledgement that may be sent.
    mutating func nextAcknowledgement() -> (kind: AckKind, packetID: UInt16, reason: ReasonCode)? {
        guard !self.entries.isEmpty, self.entries[0].readers <= 0, let entry = self.entries.popFirst() else {
            return nil
        }
        self.first += 1
        return (entry.qos == .exactlyOnce ? .pubRec : .pubAck, entry.packetID, entry.reason)
    }

    /// Handles a PUBREL, which frees the identifier of a QoS 2 message.
    ///
    /// - Returns: whether the identifier was known.
    mutating func release(packetID: UInt16) -> Bool {
        self.finished.remove(packetID)
    }

    mutating func onDisconnected() {
        for (offset, entry) in self.entries.all.enumerated() where entry.qos == .exactlyOnce && entry.readers > 0 {
            guard self.carriedOver[entry.packetID] == nil else { continue }
            self.carriedOver[entry.packetID] = CarriedOver(number: self.first + UInt64(offset), readers: entry.readers)
        }
        for packetID in self.carriedOver.keys { self.carriedOver[packetID]?.redelivery = nil }
        self.first += UInt64(self.entries.count)
        self.entries.removeAll()
    }

    /// The server has a new session: it will send none of the old messages again.
    mutating func onSessionLost() {
        self.carriedOver = [:]
        self.finished.removeAll()
    }
}
