import Protocol

/// A question to an authorizer, as a dictionary key.
struct TopicQuestion: Hashable, Sendable {
    static let subscribe: UInt8 = 0x80
    /// Only answers about topics and filters up to this length are remembered, so that memory has a bound.
    static let rememberedBytesMax: Int = 256

    var kind: UInt8
    var topic: [UInt8]
    /// Sent to a `TopicService`. It is not part of the key, because a packet gets one answer for each filter.
    var subscriptionQoS: UInt8 = 0

    static func == (left: TopicQuestion, right: TopicQuestion) -> Bool {
        left.kind == right.kind && left.topic == right.topic
    }

    func hash(into hasher: inout Hasher) {
        hasher.combine(self.kind)
        hasher.combine(self.topic)
    }

    static func kind(_ qos: QoS, _ retain: Bool) -> UInt8 { qos.rawValue | (retain ? 4 : 0) }

    func request(clientID: String, userName: String?) -> AuthorizationRequest {
        let isSubscribe = self.kind == Self.subscribe
        return AuthorizationRequest(
            action: isSubscribe
                ? .subscribe : .publish(qos: QoS(rawValue: self.kind & 3) ?? .atMostOnce, retain: self.kind & 4 != 0),
            topic: String(decoding: self.topic, as: UTF8.self),
            clientID: clientID,
            userName: userName
        )
    }
}
