import Protocol

/// The limits of one remote connection: the stricter of the settings and the CONNACK.
struct RemoteLimits {
    /// The largest window that the local broker grants a bridge.
    private static let windowMax: Int = 1024

    let window: Int
    let inflightBytes: Int
    let packetSize: Int
    let topicLevels: Int?
    let messageRate: Int?
    let byteRate: Int?
    let maximumQoS: QoS
    let allowsRetain: Bool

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
        self.topicLevels = plan.limits.topicLevels
        self.messageRate = plan.limits.messageRate
        self.byteRate = plan.limits.byteRate
        self.maximumQoS = min(plan.limits.maximumQoS, announced.maximumQoS ?? .exactlyOnce)
        self.allowsRetain = announced.retainAvailable ?? true
    }
}
