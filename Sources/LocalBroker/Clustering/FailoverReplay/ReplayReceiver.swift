import NIOCore
import Protocol

/// How one copy of a message is sent to a client that is getting a replay.
struct ReplayReceiver {
    /// The MQTT 5 property that carries a subscription identifier.
    private static let identifierProperty: UInt8 = 0x0B

    var qos: QoS = .atMostOnce
    var retain: Bool = false
    var identifiers: [UInt32] = []

    /// Adds a subscription that gets the copy. [MQTT-3.3.4-2], [MQTT-3.3.4-4]
    mutating func join(_ subscription: HeldSubscription, for message: MessageView) {
        self.qos = max(self.qos, min(message.qos, QoS(rawValue: subscription.options.qos) ?? .atMostOnce))
        self.retain = self.retain || message.retain && subscription.options.retainAsPublished
        if subscription.identifier != 0, !self.identifiers.contains(subscription.identifier) {
            self.identifiers.append(subscription.identifier)
        }
    }

    /// Moves the identifiers of a live message here: the first one, and the others from the start of its properties.
    mutating func takeIdentifiers(first: UInt32, from message: inout MessageView) {
        if first != 0 { self.identifiers.append(first) }
        while message.properties.first == Self.identifierProperty,
            let (value, size) = MessageRecord.readInteger(message.properties, at: 1)
        {
            self.identifiers.append(UInt32(value))
            message.properties = UnsafeRawBufferPointer(rebasing: message.properties[(1 + size)...])
        }
    }

    /// Calls `body` with options that have the first identifier, and with the message, whose properties then have the
    /// others.
    func withIdentifiers(_ message: MessageView, _ body: (MessageView, SendOptions) -> Void) {
        let options = SendOptions(
            qos: self.qos,
            retain: self.retain,
            subscriptionIdentifier: self.identifiers.first ?? 0
        )
        guard self.identifiers.count > 1 else { return body(message, options) }
        var properties = ByteBuffer()
        for identifier in self.identifiers.dropFirst() {
            PublishHeader.append(subscriptionIdentifier: identifier, to: &properties)
        }
        properties.writeBytes(message.properties)
        properties.withUnsafeReadableBytes { bytes in
            var copy = message
            copy.properties = bytes
            body(copy, options)
        }
    }
}
