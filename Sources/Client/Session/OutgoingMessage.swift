package import NIOCore
package import Protocol

/// A message that is queued for the server or in flight to it.
package struct OutgoingMessage: Sendable {
    package var message: Message
    /// When it expires; nil for never.
    package var deadline: NIODeadline?
    /// Is notified of the outcome.
    package var receipt: (any DeliveryReceipt)?
    /// Its sequence number in a queue on disk; 0 if it is not stored.
    var number: UInt64 = 0

    package init(_ message: Message, deadline: NIODeadline? = nil, receipt: (any DeliveryReceipt)? = nil) {
        self.message = message
        self.deadline = deadline
        self.receipt = receipt
    }

    /// Its approximate size in memory.
    var bytes: Int { self.message.topic.utf8.count + self.message.payload.readableBytes + 64 }
}

/// What became of a message.
package enum DeliveryOutcome: Sendable {
    /// The server has acknowledged it, or it was sent at QoS 0. The properties are nil if there were none.
    case delivered(ReasonCode, Properties?)
    /// The server refuses it.
    case refused(ReasonCode, Properties)
    /// It was never accepted by the server.
    case failed(MQTTError)
}

/// Receives the outcome of a message, once, on the client's event loop.
package protocol DeliveryReceipt: AnyObject, Sendable {
    func settle(_ outcome: DeliveryOutcome)
}
