import Protocol

/// An authorization check of one topic or filter, usable as a dictionary key.
struct TopicCheck: Hashable, Sendable {
    static let subscribe: UInt8 = 0x80
    /// Decisions are cached only for topics and filters up to this length, which bounds the cache's memory.
    static let rememberedBytesMax: Int = 256

    var kind: UInt8
    var topic: [UInt8]
    /// The requested QoS, which is sent to a `TopicService`. It is not part of the key, because a packet gets one
    /// decision for each filter.
    var subscriptionQoS: UInt8 = 0

    static func == (left: TopicCheck, right: TopicCheck) -> Bool {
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
