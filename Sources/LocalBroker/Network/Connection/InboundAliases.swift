import Protocol

/// The topics to which a client has given aliases on this connection. [MQTT-3.3.2-7], [MQTT-3.3.2-8]
///
/// Empty until an alias is used.
struct InboundAliases {
    private var topics: [[UInt8]] = []
    /// Whether any alias has stood for a topic with a disallowed character. Until then, no aliased topic needs a check.
    private(set) var hadDisallowedTopic: Bool = false

    /// Checks the alias of a message, and sets it if the message has a topic too. [MQTT-3.3.2-12]
    ///
    /// - Parameter maximum: how many aliases CONNACK allows.
    /// - Returns: the topic that the alias stands for; nil if the message has its own.
    mutating func resolve(
        _ publish: PublishView,
        topic: UnsafeRawBufferPointer,
        maximum: UInt16
    ) throws(ProtocolError) -> [UInt8]? {
        guard publish.topicAlias <= maximum else {
            throw ProtocolError(
                reason: .topicAliasInvalid,
                requirement: "MQTT-3.3.2-9",
                offset: publish.topicStart,
                message: "topic alias exceeds the topic alias maximum"
            )
        }
        let index = Int(publish.topicAlias) - 1
        guard topic.isEmpty else {
            while self.topics.count <= index { self.topics.append([]) }
            self.topics[index] = Array(topic)
            if publish.hasDisallowedCharacter { self.hadDisallowedTopic = true }
            return nil
        }
        guard index < self.topics.count, !self.topics[index].isEmpty else {
            throw ProtocolError(
                reason: .protocolError,
                requirement: "MQTT 3.3.2.3.4",
                offset: publish.topicStart,
                message: "topic alias is not defined on this connection"
            )
        }
        return self.topics[index]
    }
}
