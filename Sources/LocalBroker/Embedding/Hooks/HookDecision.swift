import NIOCore
import Protocol

/// The publish hook's verdict on a message.
struct HookDecision: Sendable {
    var verdict: PublishVerdict
    /// The message with the hook's changes, as a `MessageRecord`. Empty if it is not published.
    var record = ByteBuffer()
    /// What the hook did wrong, for the log.
    var violation: String?
}

extension HookDecision {
    /// Converts a record to the `Message` that hooks receive.
    ///
    /// - Parameter arrival: the message's arrival time on the broker's clock.
    static func message(in record: ByteBuffer, arrival: UInt64) throws -> Message {
        try record.withUnsafeReadableBytes { bytes in
            guard let view = MessageRecord.read(bytes) else {
                preconditionFailure("a message that was written here cannot be read")
            }
            return try self.message(view, arrival: arrival)
        }
    }

    static func message(_ view: MessageView, arrival: UInt64) throws(ProtocolError) -> Message {
        var message = Message(
            String(decoding: view.topic, as: UTF8.self),
            ByteBuffer(bytes: view.payload),
            qos: view.qos,
            retain: view.retain
        )
        guard view.properties.count > 0 || view.expiry != 0 else { return message }
        var properties = Properties()
        if view.properties.count > 0 {
            properties = try Properties(validated: 0..<view.properties.count, in: view.properties.bytes)
        }
        if view.expiry != 0 {
            properties.messageExpiryInterval = UInt32(clamping: (max(view.expiry, arrival) - arrival) / 1000)
        }
        message.properties = properties
        return message
    }

    /// Accepts a message that a hook has modified, or refuses it if it is no longer valid.
    static func accept(_ message: Message, arrival: UInt64, bytesMax: Int) -> HookDecision {
        let topic = Array(message.topic.utf8)
        guard topic.withUnsafeBytes({ TopicName.isValid($0) }) else {
            return HookDecision(verdict: .refuse(.topicNameInvalid), violation: "it produced an invalid topic")
        }
        var properties = message.properties
        let interval = properties.messageExpiryInterval.take()
        var propertyBytes = ByteBuffer()
        do throws(ProtocolError) {
            try properties.encodeForwarded(into: &propertyBytes)
        } catch {
            return HookDecision(
                verdict: .refuse(.implementationSpecificError),
                violation: "it set an invalid property: \(error)"
            )
        }
        guard topic.count + propertyBytes.readableBytes + message.payload.readableBytes <= bytesMax else {
            return HookDecision(
                verdict: .refuse(.quotaExceeded),
                violation: "it produced a message that exceeds the maximum packet size"
            )
        }
        var decision = HookDecision(verdict: .accept)
        topic.withUnsafeBytes { topic in
            propertyBytes.withUnsafeReadableBytes { properties in
                message.payload.withUnsafeReadableBytes { payload in
                    let view = MessageView(
                        topic: topic,
                        properties: properties,
                        payload: payload,
                        qos: message.qos,
                        retain: message.retain,
                        expiry: interval.map { arrival + UInt64($0) * 1000 } ?? 0
                    )
                    MessageRecord.append(view, qos: view.qos, to: &decision.record)
                }
            }
        }
        return decision
    }
}

extension Message {
    /// Whether a hook left the message unchanged. Most hooks do, and the message then need not be validated and encoded
    /// again.
    func isUnchanged(from original: Message) -> Bool {
        // The topic's bytes are compared too, because Swift treats canonically equivalent strings as equal.
        self == original && self.topic.utf8.elementsEqual(original.topic.utf8)
    }
}
