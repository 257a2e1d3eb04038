import Protocol

/// The limits that clients can reach, counted and logged in the same way.
enum Limit: Int, CaseIterable {
    /// The connection was closed immediately, because too many others were already waiting to be refused.
    case accept
    case connections
    case listenerConnections
    case addressConnections
    case connectRate
    case connectTime
    case memory
    case flapping
    case sessions
    case topic
    case subscriptions
    case retained
    case queue
    case subscribeTime
    case queueRejected
    case messageRate
    case failoverReplay

    /// The last level of the limit's topic below `$SYS/broker/limits`.
    var topic: String {
        switch self {
        case .accept: "accept"
        case .connections: "connections"
        case .listenerConnections: "listener-connections"
        case .addressConnections: "address-connections"
        case .connectRate: "connect-rate"
        case .connectTime: "connect-time"
        case .memory: "memory"
        case .flapping: "flapping"
        case .sessions: "sessions"
        case .topic: "topic"
        case .subscriptions: "subscriptions"
        case .retained: "retained"
        case .queue: "queue"
        case .subscribeTime: "subscribe-time"
        case .queueRejected: "queue-rejected"
        case .messageRate: "message-rate"
        case .failoverReplay: "failover-replay"
        }
    }

    /// The text for the log.
    var text: String {
        switch self {
        case .accept: "connection closed without CONNACK: too many connections over the limit"
        case .connections: "client refused: connection limit reached (setting: --max-connections)"
        case .listenerConnections: "client refused: listener connection limit reached"
        case .addressConnections:
            "client refused: per-address connection limit reached (setting: --max-connections-per-address)"
        case .connectRate: "connection rate limit reached; delaying new connections (setting: --connect-rate)"
        case .connectTime: "disconnecting client: CONNECT timed out (setting: --connect-timeout)"
        case .memory: "client or subscription refused: memory is above the high-water mark (setting: --memory-mark)"
        case .flapping: "client refused: reconnecting too often (setting: --flap-connects)"
        case .sessions: "client refused: persistent session limit reached (setting: --max-sessions)"
        case .topic: "topic refused: too long or too many levels (settings: --max-topic-length, --max-topic-levels)"
        case .subscriptions:
            "subscription refused: per-client limit reached (settings: --max-subscriptions, --max-subscription-bytes)"
        case .retained:
            """
            message not retained: the retained message store is full (settings: --max-retained-messages, \
            --max-retained-bytes)
            """
        case .queue: "disconnecting client: its queue is full (settings: --max-queued-messages, --max-queued-bytes)"
        case .subscribeTime:
            "a peer did not confirm a persistent subscription in time; the client misses its messages until it does"
        case .queueRejected: "message rejected: a subscriber's queue is full (setting: --queue-full)"
        case .messageRate:
            "client rate limit reached; throttling the client (settings: --client-message-rate, --client-byte-rate)"
        case .failoverReplay:
            """
            the replay after a failover is incomplete; the client has missed messages (settings: --failover-replay-time, \
            --failover-replay-bytes)
            """
        }
    }

    /// The reason code for a client that is refused because of this limit.
    var reason: ReasonCode {
        switch self {
        case .addressConnections, .sessions, .subscriptions, .retained, .queue: .quotaExceeded
        case .flapping: .connectionRateExceeded
        case .topic: .topicNameInvalid
        case .messageRate: .messageRateTooHigh
        default: .serverBusy
        }
    }

    var counter: WritableKeyPath<ShardStatistics, UInt64> {
        switch self {
        case .accept: \.closedAtAccept
        case .connections: \.refusedConnections
        case .listenerConnections: \.refusedListenerConnections
        case .addressConnections: \.refusedAddressConnections
        case .connectRate: \.acceptPauses
        case .connectTime: \.connectTimeouts
        case .memory: \.refusedMemory
        case .flapping: \.refusedFlapping
        case .sessions: \.sessionsNotPersisted
        case .topic: \.refusedTopics
        case .subscriptions: \.refusedSubscriptions
        case .retained: \.refusedRetained
        case .queue: \.disconnectedQueueFull
        case .subscribeTime: \.subscribeTimeouts
        case .queueRejected: \.rejectedQueueFull
        case .messageRate: \.rateLimitedReads
        case .failoverReplay: \.incompleteReplays
        }
    }
}
