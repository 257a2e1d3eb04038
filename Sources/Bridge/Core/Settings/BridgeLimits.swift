package import Protocol

/// Limits on what a bridge sends, in addition to those in the remote's CONNACK. Nil means no limit.
package struct BridgeLimits: Hashable, Sendable {
    /// Messages per second.
    package var messageRate: Int?
    /// Bytes per second.
    package var byteRate: Int?
    package var inflight: Int?
    package var inflightBytes: Int?
    package var packetSize: Int?
    package var payloadSize: Int?
    package var topicLevels: Int?
    package var topicBytes: Int?
    package var filtersPerSubscribe: Int?
    package var subscriptions: Int?
    /// The shortest time between two connection attempts, in seconds.
    package var attemptSeconds: Int = 0
    /// Whether AWS's rules for reserved topics apply: `$aws/rules/NAME/` does not count towards the topic limits, and
    /// nothing is retained under `$`.
    package var hasReservedTopics: Bool = false
    /// Whether the remote broker sends retained messages to a subscriber.
    package var hasRetained: Bool = true
    package var maximumQoS: QoS = .exactlyOnce

    package init() {}

    /// Takes the lower of each setting and the service's documented limit.
    init(_ configuration: BridgeConfiguration, service: BridgeConfiguration.Service) {
        switch service {
        case .generic:
            break
        case .aws:
            self.messageRate = 100
            self.byteRate = 512 * 1024
            self.inflight = 100
            self.packetSize = 146 * 1024
            self.payloadSize = 128 * 1024
            self.topicLevels = 8
            self.topicBytes = 256
            self.filtersPerSubscribe = 8
            self.subscriptions = 50
            self.attemptSeconds = 1
            self.hasReservedTopics = true
            self.maximumQoS = .atLeastOnce
        case .eventGrid:
            self.messageRate = 1000
            self.byteRate = 1_000_000
            self.inflightBytes = 64 * 1024
            self.packetSize = 1_000_000
            self.topicLevels = 15
            self.topicBytes = 256
            self.filtersPerSubscribe = 10
            self.subscriptions = 50
            self.attemptSeconds = 1
            self.maximumQoS = .atLeastOnce
        case .iotHub:
            self.packetSize = 256 * 1024
            self.hasRetained = false
            self.maximumQoS = .atLeastOnce
        }
        self.messageRate = Self.lower(self.messageRate, configuration.messageRate)
        self.inflight = Self.lower(self.inflight, configuration.maximumInflight)
        self.packetSize = Self.lower(self.packetSize, configuration.maximumPacketSize)
    }

    private static func lower(_ first: Int?, _ second: Int?) -> Int? {
        guard let first, let second else { return first ?? second }
        return min(first, second)
    }
}
