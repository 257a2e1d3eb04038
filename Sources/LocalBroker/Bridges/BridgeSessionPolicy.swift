/// The settings of a bridge that apply to its local session, `$bridge/NAME`, in place of the limits for clients.
package struct BridgeSessionPolicy: Hashable, Sendable {
    /// The size of the queue. With 0, messages are queued only while the bridge is forwarding.
    package var queueBytes: Int
    package var dropsOldest: Bool
    /// Caps the expiry of queued messages.
    package var maximumAgeSeconds: Int?
    /// Whether messages get the subscription's QoS even if they were published with a lower one.
    package var upgradesQoS: Bool

    package init(queueBytes: Int, dropsOldest: Bool = true, maximumAgeSeconds: Int? = nil, upgradesQoS: Bool = true) {
        self.queueBytes = queueBytes
        self.dropsOldest = dropsOldest
        self.maximumAgeSeconds = maximumAgeSeconds
        self.upgradesQoS = upgradesQoS
    }
}

/// The local session of a bridge on this node.
package struct BridgeSessionStatus: Hashable, Sendable {
    package var name: String
    /// Whether a link is attached, parked or not.
    package var isConnected: Bool
    /// Includes messages in flight.
    package var queuedMessages: Int
    package var queuedBytes: Int
    /// Messages that expired or found no room since this process started.
    package var dropped: Int

    package init(name: String, isConnected: Bool, queuedMessages: Int, queuedBytes: Int, dropped: Int) {
        self.name = name
        self.isConnected = isConnected
        self.queuedMessages = queuedMessages
        self.queuedBytes = queuedBytes
        self.dropped = dropped
    }
}
