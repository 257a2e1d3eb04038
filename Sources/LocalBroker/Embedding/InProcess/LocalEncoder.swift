import Logging
import NIOCore
import Protocol
import Support
import Synchronization

/// Validates the application's messages by the same rules as clients' messages, and encodes them as records.
struct LocalEncoder {
    let maximumPacketSize: Int
    let topics: TopicLimits
    let clock: MonotonicClock
    let disallowedTopics: DisallowedTopics
    /// The publisher's name, for the log.
    var publisher: String = ""

    /// Appends the record of a message, preceded by its length.
    ///
    /// - Returns: why the message cannot be published; nil if it can.
    func append(_ message: Message, to records: inout ByteBuffer) -> BrokerRefusal? {
        self.withView(of: message) { MessageRecord.appendWithLength($0, qos: $0.qos, to: &records) }
    }

    /// Calls `body` with a view that is valid only during the call, unless the message is refused.
    func withView(of message: Message, _ body: (MessageView) -> Void) -> BrokerRefusal? {
        var properties = ByteBuffer()
        var expiry: UInt64 = 0
        if message.hasProperties {
            let content = message.properties
            do throws(ProtocolError) {
                try content.encodeForwarded(into: &properties)
            } catch {
                return BrokerRefusal(error.reason, "invalid message properties: \(error.message)")
            }
            if let seconds = content.messageExpiryInterval {
                expiry = self.clock.milliseconds(at: .now()) + UInt64(seconds) * 1000
            }
        }
        return ClientID(text: message.topic).withBytes { topic in
            message.payload.withUnsafeReadableBytes { payload in
                properties.withUnsafeReadableBytes { properties in
                    let view = MessageView(
                        topic: topic,
                        properties: properties,
                        payload: payload,
                        qos: message.qos,
                        retain: message.retain,
                        expiry: expiry
                    )
                    if let refusal = self.refusal(of: view) { return refusal }
                    body(view)
                    return nil
                }
            }
        }
    }

    private func refusal(of message: MessageView) -> BrokerRefusal? {
        let isDisallowed: Bool
        do throws(ProtocolError) {
            isDisallowed = try TopicName.validate(message.topic.bytes, 0..<message.topic.count)
        } catch {
            return self.refusal(.topicNameInvalid, message, "is not a valid topic: \(error.message)")
        }
        if isDisallowed, !self.disallowedTopics.admits(message, from: ["client": "\(self.publisher.logged)"]) {
            return self.refusal(.topicNameInvalid, message, DisallowedTopics.refusalText)
        }
        if message.isSystemTopic {
            return self.refusal(
                .notAuthorized,
                message,
                "is reserved for the broker; choose a topic outside $SYS"
            )
        }
        if let excess = self.topics.excess(of: message.topic) {
            return self.refusal(.topicNameInvalid, message, excess)
        }
        let size = message.topic.count + message.properties.count + message.payload.count
        guard size > self.maximumPacketSize else { return nil }
        return self.refusal(
            .packetTooLarge,
            message,
            "has a message of \(size) bytes; send a smaller one, or raise maximumPacketSize (\(self.maximumPacketSize))"
        )
    }

    private func refusal(_ reason: ReasonCode, _ message: MessageView, _ text: String) -> BrokerRefusal {
        BrokerRefusal(reason, "'\(String(decoding: message.topic, as: UTF8.self).logged)' \(text)")
    }
}

/// The limits on the length of topics and filters.
struct TopicLimits {
    let maximumLength: Int
    let maximumLevels: Int

    /// Why a topic or filter is too long; nil if it is not.
    func excess(of topic: some Collection<UInt8>) -> String? {
        if topic.count > self.maximumLength {
            return "is \(topic.count) bytes long; shorten it, or raise maximumTopicLength (\(self.maximumLength))"
        }
        // A topic this short cannot have too many levels.
        guard topic.count >= self.maximumLevels else { return nil }
        let levels = topic.reduce(1) { $1 == UInt8(ascii: "/") ? $0 + 1 : $0 }
        guard levels > self.maximumLevels else { return nil }
        return "has \(levels) levels; use fewer, or raise maximumTopicLevels (\(self.maximumLevels))"
    }
}

extension BrokerConfiguration {
    /// The maximum size of a message that the broker creates or enlarges. It stays 64 bytes below the largest packet
    /// size, because a record is a few bytes larger than its packet but has the same size limit.
    var maximumMessageSize: Int { min(self.maximumPacketSize, FrameScanner.packetSizeMax - 64) }
}

extension BrokerShared {
    var topicLimits: TopicLimits {
        self.current.withLock {
            TopicLimits(maximumLength: $0.maximumTopicLength, maximumLevels: $0.maximumTopicLevels)
        }
    }

    func localEncoder(for publisher: String = "") -> LocalEncoder {
        LocalEncoder(
            maximumPacketSize: self.configuration.maximumMessageSize,
            topics: self.topicLimits,
            clock: self.clock,
            disallowedTopics: self.disallowedTopics,
            publisher: publisher
        )
    }
}
