/// Describes one property of `ShardStatistics`, and where operators see it.
///
/// Every counter in `all` is summed over the shards. A counter in a group also appears automatically under `$SYS`, in
/// `node status`, in the Prometheus metrics and in the web console, because each of them reports whole groups. Code
/// that counts increments the property directly, and does not use this type.
package struct BrokerCounter {
    /// Counters that are reported together: as one JSON object, one line of text and one metric with a label.
    package enum Group: CaseIterable, Sendable {
        /// Messages that a client did not get.
        case dropped
        /// Connections that broke the rules of a protocol.
        case errors
        /// Client actions that were refused.
        case refused
        /// How often each limit was reached.
        case limits
        /// Anything else. The group is not reported while it has no counters.
        case events

        /// The parent of its counters' topics, below `$SYS/broker`.
        var topic: String {
            switch self {
            case .dropped: "publish/messages/dropped"
            case .errors: "errors"
            case .refused: "refused"
            case .limits: "limits"
            case .events: "events"
            }
        }
    }

    package let keyPath: WritableKeyPath<ShardStatistics, UInt64>
    /// The counter's group, and its hyphenated name within the group. Nil for the counters in `ungrouped`.
    package let place: (group: Group, name: String)?

    /// Every counter, once.
    package static var all: [BrokerCounter] {
        let limits = Limit.allCases.map { BrokerCounter($0.counter, in: .limits, named: $0.topic) }
        return Self.ungrouped.map { BrokerCounter(ungrouped: $0) } + limits + Self.grouped
    }

    /// New counters go here, unless they belong to a `Limit`.
    private static var grouped: [BrokerCounter] {
        [
            BrokerCounter(\.droppedSlowConsumer, in: .dropped, named: "slow"),
            BrokerCounter(\.droppedQueueFull, in: .dropped, named: "queue"),
            BrokerCounter(\.droppedTooLarge, in: .dropped, named: "size"),
            BrokerCounter(\.protocolErrors, in: .errors, named: "mqtt"),
            BrokerCounter(\.tlsFailures, in: .errors, named: "tls"),
            BrokerCounter(\.webSocketFailures, in: .errors, named: "websocket"),
            BrokerCounter(\.proxyHeaderFailures, in: .errors, named: "proxy"),
            BrokerCounter(\.connectionsRefused, in: .refused, named: "connect"),
            BrokerCounter(\.publishesDenied, in: .refused, named: "publish"),
            BrokerCounter(\.subscriptionsDenied, in: .refused, named: "subscribe"),
            BrokerCounter(\.memoryAlarms, in: .limits, named: "memory-alarms"),
        ]
    }

    /// Counters that were released with a JSON field and a metric of their own, which `BrokerSection` and `NodeMetrics`
    /// name one by one. Do not add to this list.
    private static var ungrouped: [WritableKeyPath<ShardStatistics, UInt64>] {
        [
            \.connectionsOpened, \.connectsReceived, \.sessionsExpired, \.packetsReceived, \.packetsSent,
            \.messagesReceived, \.messagesSent, \.payloadBytesReceived, \.payloadBytesSent, \.bytesReceived,
            \.bytesSent, \.droppedExpired, \.unconfirmedByPeers, \.willsSuperseded,
        ]
    }

    private init(_ keyPath: WritableKeyPath<ShardStatistics, UInt64>, in group: Group, named name: String) {
        self.keyPath = keyPath
        self.place = (group: group, name: name)
    }

    private init(ungrouped keyPath: WritableKeyPath<ShardStatistics, UInt64>) {
        self.keyPath = keyPath
        self.place = nil
    }
}
