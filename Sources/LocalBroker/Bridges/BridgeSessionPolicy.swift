package import Protocol

/// The settings of a bridge that apply to its local session, `$bridge/NAME`, in place of the limits for clients.
package struct BridgeSessionPolicy: Hashable, Sendable {
    /// An outgoing rule.
    package struct Rule: Hashable, Sendable {
        let filter: [UInt8]
        let exceptions: [[UInt8]]
        let qos: QoS

        package init(filter: String, exceptions: [String], qos: QoS) {
            self.filter = Array(filter.utf8)
            self.exceptions = exceptions.map { Array($0.utf8) }
            self.qos = qos
        }
    }

    /// The size of the queue; nil for an offline client's share of the disk. With 0, messages are queued only while the
    /// bridge is forwarding.
    package var queueBytes: Int?
    package var dropsOldest: Bool
    /// Caps the expiry of queued messages.
    package var maximumAgeSeconds: Int?
    /// Whether messages get the subscription's QoS even if they were published with a lower one.
    package var upgradesQoS: Bool
    /// The outgoing rules. Empty unless one of them has exceptions, which subscriptions cannot express.
    package var rules: [Rule] = []
    /// Whether some topics are forwarded in both directions.
    package var isTwoWay: Bool = false

    package init(queueBytes: Int?, dropsOldest: Bool = true, maximumAgeSeconds: Int? = nil, upgradesQoS: Bool = true) {
        self.queueBytes = queueBytes
        self.dropsOldest = dropsOldest
        self.maximumAgeSeconds = maximumAgeSeconds
        self.upgradesQoS = upgradesQoS
    }

    /// The QoS of a message that matches the session's subscriptions; nil if the rules exclude it.
    func qos(of message: MessageView, subscribed: QoS) -> QoS? {
        guard let highest: QoS = self.rules.isEmpty ? subscribed : self.highestQoS(for: message) else { return nil }
        return self.upgradesQoS ? min(highest, subscribed) : min(highest, subscribed, message.qos)
    }

    private func highestQoS(for message: MessageView) -> QoS? {
        self.rules.lazy.filter { message.matches($0.filter) && !$0.exceptions.contains(where: message.matches) }
            .map(\.qos).max()
    }
}

extension MessageView {
    func matches(_ filter: [UInt8]) -> Bool {
        // The pointer is used only for the comparison.
        filter.withUnsafeBytes { TopicFilter.matches(filter: $0, topic: self.topic) }
    }
}

/// The local session of a bridge on this node.
package struct BridgeSessionStatus: Hashable, Sendable {
    package var name: String
    /// Whether the bridge is connected to its local session, even with a window of 0.
    package var isConnected: Bool
    /// Includes messages in flight.
    package var queuedMessages: Int
    package var queuedBytes: Int
    /// Messages that expired or found no room since this process started.
    package var dropped: Int
    /// Whether this is the bridge's dead-letter queue instead of its outgoing queue.
    package var holdsDeadLetters: Bool = false

    var key: String { self.holdsDeadLetters ? self.name + BridgeSession.deadLetterSuffix : self.name }

    package init(name: String, isConnected: Bool, queuedMessages: Int, queuedBytes: Int, dropped: Int) {
        self.name = name
        self.isConnected = isConnected
        self.queuedMessages = queuedMessages
        self.queuedBytes = queuedBytes
        self.dropped = dropped
    }
}
