package import NIOCore
package import Protocol

/// A message that is queued for the server or in flight to it.
package struct OutgoingMessage: Sendable {
    package var message: Message
    /// When the message expires; nil if it never does.
    package var deadline: NIODeadline?
    /// Receives the outcome of the delivery.
    package var receipt: (any DeliveryReceipt)?
    /// The message's sequence number in an on-disk queue; 0 if it is not stored.
    var number: UInt64 = 0

    package init(_ message: Message, deadline: NIODeadline? = nil, receipt: (any DeliveryReceipt)? = nil) {
        self.message = message
        self.deadline = deadline
        self.receipt = receipt
    }

    /// The message's approximate size in memory.
    var bytes: Int { self.message.topic.utf8.count + self.message.payload.readableBytes + 64 }
}

/// The result of sending a message.
package enum DeliveryOutcome: Sendable {
    /// The server acknowledged the message, or it was sent at QoS 0. The properties are nil if there were none.
    case delivered(ReasonCode, Properties?)
    /// The server responded with an error reason code.
    case refused(ReasonCode, Properties)
    /// The client gave up on the message without an acknowledgement from the server.
    case failed(MQTTError)
}

/// Receives the outcome of a message, once, on the client's event loop.
package protocol DeliveryReceipt: AnyObject, Sendable {
    func settle(_ outcome: DeliveryOutcome)
}
