import NIOCore
import Protocol

/// A client's will, kept while it may have to be published. [MQTT-3.1.2-7]
struct StoredWill: Sendable {
    var topic: [UInt8]
    /// MQTT 5 property bytes in the form of a message record.
    var properties: ByteBuffer
    var payload: [UInt8]
    var qos: QoS
    var retain: Bool
    var delaySeconds: UInt32
    var expirySeconds: UInt32?
    /// Identifies the will by its connection. Absent if the broker is not a cluster node, or if an earlier release
    /// stored the will.
    var id: MessageID = .absent
    /// The lowest timestamp that the will may have as a retained message.
    var stampFloor: UInt64 = 0
    /// The keep alive of the will's connection; 0 for none or unknown. In storage, it is kept in the record's otherwise
    /// unused expiry field.
    var keepAliveSeconds: UInt16 = 0

    init(_ will: Will) throws(ProtocolError) {
        self.topic = Array(will.topic.utf8)
        self.properties = ByteBuffer()
        try will.properties.encodeForwarded(into: &self.properties)
        self.payload = will.payload
        self.qos = will.qos
        self.retain = will.retain
        self.delaySeconds = will.properties.willDelayInterval ?? 0
        self.expirySeconds = will.properties.messageExpiryInterval
    }

    /// Reads a stored will; nil if it is malformed.
    init?(_ stored: Stored.Will) {
        let parts = stored.record.withUnsafeBytes { record in
            MessageRecord.read(record).map { message in
                (
                    topic: [UInt8](message.topic), properties: ByteBuffer(bytes: message.properties),
                    payload: [UInt8](message.payload), qos: message.qos, retain: message.retain,
                    id: message.id, stamp: message.stamp, keepAlive: UInt16(clamping: message.expiry)
                )
            }
        }
        guard let parts, !parts.topic.isEmpty else { return nil }
        self.topic = parts.topic
        self.properties = parts.properties
        self.payload = parts.payload
        self.qos = parts.qos
        self.retain = parts.retain
        self.delaySeconds = stored.delaySeconds
        self.expirySeconds = stored.expirySeconds
        self.keepAliveSeconds = parts.keepAlive
        if parts.id.isWill {
            self.id = parts.id
            self.stampFloor = parts.stamp
        }
    }

    /// Calls `body` with the will as a message, which is valid only during the call.
    func withMessage<Result>(expiry: UInt64, _ body: (MessageView) -> Result) -> Result {
        self.topic.withUnsafeBytes { topic in
            self.properties.withUnsafeReadableBytes { properties in
                self.payload.withUnsafeBytes { (payload: UnsafeRawBufferPointer) -> Result in
                    var message = MessageView(
                        topic: topic,
                        properties: properties,
                        payload: payload,
                        qos: self.qos,
                        retain: self.retain,
                        expiry: expiry,
                        stamp: self.stampFloor
                    )
                    message.id = self.id
                    return body(message)
                }
            }
        }
    }
}
