import Protocol

/// The application's outgoing messages. They are kept in memory, and also on disk if there is a log.
struct ClientQueue: OutgoingQueue {
    private var messages = ShrinkingDeque<OutgoingMessage>()
    private(set) var bytes = 0
    /// Nil if the queue is only in memory.
    private(set) var log: QueueLog?
    /// Whether QoS 0 messages are written to disk too.
    var logsQoS0 = false

    var count: Int { self.messages.count }

    mutating func append(_ message: consuming OutgoingMessage) {
        if self.log != nil, message.message.qos != .atMostOnce || self.logsQoS0 { self.log?.append(&message) }
        self.bytes += message.bytes
        self.messages.append(message)
    }

    mutating func append(contentsOf messages: [OutgoingMessage]) {
        for message in messages { self.append(message) }
    }

    mutating func next() -> OutgoingMessage? {
        guard let message = self.messages.popFirst() else { return nil }
        self.bytes -= message.bytes
        return message
    }

    mutating func removeAll(where shouldRemove: (OutgoingMessage) -> Bool) -> [OutgoingMessage] {
        var removed: [OutgoingMessage] = []
        self.messages.removeAll { message in
            guard shouldRemove(message) else { return false }
            removed.append(message)
            return true
        }
        for message in removed {
            self.bytes -= message.bytes
            self.dropped(message)
        }
        return removed
    }

    // MARK: On disk

    /// Restores an earlier process's messages, ahead of those already queued.
    mutating func begin(_ log: QueueLog, _ earlier: [OutgoingMessage]) {
        self.log = log
        let later = self.messages.all
        self.messages.removeAll()
        self.bytes = 0
        for message in earlier {
            self.bytes += message.bytes
            self.messages.append(message)
        }
        for message in later { self.append(message) }
    }

    mutating func willSend(_ message: OutgoingMessage, packetID: UInt16) {
        if self.log != nil { self.log?.willSend(message, packetID: packetID) }
    }

    mutating func released(packetID: UInt16) {
        if self.log != nil { self.log?.released(packetID: packetID) }
    }

    mutating func settled(packetID: UInt16) {
        if self.log != nil { self.log?.settled(packetID: packetID) }
    }

    mutating func dropped(_ message: OutgoingMessage) {
        if self.log != nil { self.log?.dropped(message) }
    }

    /// Logs changes to the set of incoming QoS 2 messages that readers have finished.
    mutating func remember(_ changes: [FinishedIdentifiers.Change]) {
        if self.log != nil { self.log?.remember(changes) }
    }

    /// The next batch to write to disk; nil if there is none.
    ///
    /// - Parameter clockOffset: see `QueueLog`. It is passed each time because the clock can be set, as on a gateway
    ///   that boots without a real-time clock.
    mutating func takeBatch(clockOffset: Int64) -> QueueLog.Batch? {
        guard self.log != nil else { return nil }
        self.log?.clockOffset = clockOffset
        return self.log?.takeBatch()
    }
}
