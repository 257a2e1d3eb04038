package import LocalBroker
import NIOCore
import Protocol
import Support

/// A retained message as one line of `node retained export`. Only `topic` and one of the payloads are required.
package struct RetainedRecord: Codable, Equatable, Sendable {
    package var topic: String
    package var payload: String?
    package var payloadBase64: String?
    package var qos: UInt8?
    package var published: String?
    package var expires: String?
    package var payloadFormatIndicator: UInt8?
    package var contentType: String?
    package var responseTopic: String?
    package var correlationDataBase64: String?
    /// Pairs of a name and a value.
    package var userProperties: [[String]]?

    package enum CodingKeys: String, CodingKey {
        case topic, payload, qos, published, expires
        case payloadBase64 = "payload_base64"
        case payloadFormatIndicator = "payload_format_indicator"
        case contentType = "content_type"
        case responseTopic = "response_topic"
        case correlationDataBase64 = "correlation_data_base64"
        case userProperties = "user_properties"
    }

    /// - Parameter now: milliseconds since the Unix epoch.
    package init(_ item: RetainedItem, now: UInt64) {
        let (bytes, properties): ([UInt8], Properties) = (Array(buffer: item.message.payload), item.message.properties)
        // Escapes would make control characters six times as long, and JSON readers may drop a byte order mark.
        let isPlain: Bool =
            !bytes.contains { $0 < 0x20 && $0 != 9 && $0 != 10 && $0 != 13 } && !bytes.starts(with: [0xEF, 0xBB, 0xBF])
        self.topic = item.message.topic
        self.payload = isPlain ? String(validating: bytes, as: UTF8.self) : nil
        self.payloadBase64 = self.payload == nil ? Base64.encode(bytes) : nil
        self.qos = item.message.qos.rawValue
        self.published = TimeText.of(milliseconds: item.time)
        self.expires = properties.messageExpiryInterval.map { TimeText.of(milliseconds: now + UInt64($0) * 1_000) }
        self.payloadFormatIndicator = properties.payloadFormatIndicator
        self.contentType = properties.contentType
        self.responseTopic = properties.responseTopic
        self.correlationDataBase64 = properties.correlationData.map(Base64.encode)
        self.userProperties =
            properties.userProperties.isEmpty ? nil : properties.userProperties.map { [$0.name, $0.value] }
    }

    /// - Returns: nil if the message has expired.
    package func item(now: UInt64) throws(ControlFailure) -> RetainedItem? {
        guard TopicName.isValid(self.topic) else { throw ControlFailure("'topic' is not a valid topic name") }
        guard let qos = QoS(rawValue: self.qos ?? 1) else { throw ControlFailure("'qos' must be 0, 1 or 2") }
        let binary: [UInt8]? = try Self.bytes(self.payloadBase64, "payload_base64")
        guard (binary == nil) != (self.payload == nil),
            let bytes: [UInt8] = binary ?? self.payload.map({ Array($0.utf8) }), !bytes.isEmpty
        else {
            throw ControlFailure("exactly one of 'payload' and 'payload_base64' is required, and must not be empty")
        }
        var properties = Properties()
        properties.payloadFormatIndicator = self.payloadFormatIndicator
        properties.contentType = self.contentType
        properties.responseTopic = self.responseTopic
        properties.correlationData = try Self.bytes(self.correlationDataBase64, "correlation_data_base64")
        for pair in self.userProperties ?? [] {
            guard pair.count == 2 else { throw ControlFailure("'user_properties' must be pairs of a name and a value") }
            properties.userProperties.append(UserProperty(pair[0], pair[1]))
        }
        let published: UInt64 = try Self.time(self.published, "published") ?? now
        if let end: UInt64 = try Self.time(self.expires, "expires") {
            guard end > now else { return nil }
            properties.messageExpiryInterval = UInt32(clamping: (end - now + 999) / 1_000)
        }
        var message = Message(self.topic, ByteBuffer(bytes: bytes), qos: qos, retain: true)
        if !properties.isEmpty { message.properties = properties }
        return RetainedItem(message: message, time: published)
    }

    private static func bytes(_ text: String?, _ field: String) throws(ControlFailure) -> [UInt8]? {
        guard let text else { return nil }
        guard let bytes: [UInt8] = Base64.decode(text) else { throw ControlFailure("'\(field)' is not base64") }
        return bytes
    }

    private static func time(_ text: String?, _ field: String) throws(ControlFailure) -> UInt64? {
        guard let text else { return nil }
        guard let time: UInt64 = TimeText.milliseconds(of: text) else {
            throw ControlFailure("'\(field)' must be a time such as 2026-01-31T12:00:00Z")
        }
        return time
    }
}
