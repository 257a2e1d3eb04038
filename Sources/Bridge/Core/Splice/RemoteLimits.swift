import Protocol

/// The limits of one remote connection: the stricter of the settings and the CONNACK.
struct RemoteLimits {
    /// The largest window that the local broker grants a bridge.
    static let windowMax: Int = 1024

    let window: Int
    let inflightBytes: Int
    let packetSize: Int
    let messageRate: Int?
    let byteRate: Int?
    let maximumQoS: QoS
    let allowsRetain: Bool
    private let service: BridgeLimits

    init(plan: BridgePlan, setup: SpliceSetup) {
        let announced: Properties = setup.remote.properties
        let window: Int = plan.limits.inflight ?? (setup.version == .v5 ? Self.windowMax : 20)
        self.window = max(1, min(window, Int(announced.receiveMaximum ?? .max), Self.windowMax))
        self.inflightBytes = plan.limits.inflightBytes ?? .max
        self.packetSize = min(
            plan.limits.packetSize ?? .max,
            Int(clamping: announced.maximumPacketSize ?? .max),
            FrameScanner.packetSizeMax
        )
        self.service = plan.limits
        self.messageRate = plan.limits.messageRate
        self.byteRate = plan.limits.byteRate
        self.maximumQoS = min(plan.limits.maximumQoS, announced.maximumQoS ?? .exactlyOnce)
        self.allowsRetain = announced.retainAvailable ?? true
    }

    func allowsRetain(on topic: [UInt8]) -> Bool {
        self.allowsRetain && !(self.service.hasReservedTopics && topic.first == UInt8(ascii: "$"))
    }

    /// Why the remote broker would not accept a message, if it exceeds a limit.
    func violation(topic: [UInt8], payloadBytes: Int, packetBytes: Int) -> String? {
        if packetBytes > self.packetSize {
            return "it is too large: the remote's maximum packet size is \(self.packetSize) bytes"
        }
        if let limit: Int = self.service.payloadSize, payloadBytes > limit {
            return "it is too large: the remote's maximum payload size is \(limit) bytes"
        }
        guard let levels: Int = self.service.topicLevels else { return nil }
        let slash: UInt8 = UInt8(ascii: "/")
        var counted: ArraySlice<UInt8> = topic[...]
        if self.service.hasReservedTopics, topic.starts(with: "$aws/rules/".utf8) {
            counted = counted.dropFirst("$aws/rules/".utf8.count).drop { $0 != slash }.dropFirst()
        }
        if counted.count(where: { $0 == slash }) >= levels { return "the remote topic has more than \(levels) levels" }
        if let limit: Int = self.service.topicBytes, counted.count > limit {
            return "the remote topic is longer than \(limit) bytes"
        }
        return nil
    }
}
