import Protocol

/// What client and server have agreed on for one connection.
struct NegotiatedSettings: Equatable {
    var version: ProtocolVersion
    /// How many QoS 1 and 2 messages may be in flight to the server.
    var sendWindow: Int
    /// The largest packet that the server accepts.
    var maximumPacketSize: Int
    var maximumQoS: QoS
    var canRetain: Bool
    /// The highest topic alias that the server accepts.
    var topicAliasMaximum: UInt16
    var hasSubscriptionIdentifiers: Bool
    /// In seconds; 0 for none.
    var keepAlive: UInt16

    /// - Parameter maximumInflight: the client's own limit, which applies even if the server allows more.
    init(_ connAck: ConnAck, version: ProtocolVersion, keepAlive: UInt16, maximumInflight: Int) {
        let limits = connAck.properties
        self.version = version
        self.sendWindow = max(1, min(maximumInflight, Int(limits.receiveMaximum ?? .max)))
        self.maximumPacketSize = limits.maximumPacketSize.map { Int($0) } ?? FrameScanner.packetSizeMax
        self.maximumQoS = limits.maximumQoS ?? .exactlyOnce
        self.canRetain = limits.retainAvailable ?? true
        self.topicAliasMaximum = limits.topicAliasMaximum ?? 0
        self.hasSubscriptionIdentifiers = version == .v5 && limits.subscriptionIdentifierAvailable ?? true
        self.keepAlive = limits.serverKeepAlive ?? keepAlive
    }
}
