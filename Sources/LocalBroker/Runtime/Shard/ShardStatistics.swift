/// A shard's counters: plain integers on its loop, added up on request. Each has an entry in `BrokerCounter`.
package struct ShardStatistics: Sendable, Equatable {
    package var connectionsOpened: UInt64 = 0
    package var connectionsRefused: UInt64 = 0
    package var connectsReceived: UInt64 = 0
    /// Sessions that expired because their client did not reconnect in time.
    package var sessionsExpired: UInt64 = 0
    /// MQTT packets of all types.
    package var packetsReceived: UInt64 = 0
    package var packetsSent: UInt64 = 0
    /// PUBLISH packets.
    package var messagesReceived: UInt64 = 0
    package var messagesSent: UInt64 = 0
    package var payloadBytesReceived: UInt64 = 0
    package var payloadBytesSent: UInt64 = 0
    package var bytesReceived: UInt64 = 0
    package var bytesSent: UInt64 = 0
    /// QoS 0 messages dropped because the client's connection was full.
    package var droppedSlowConsumer: UInt64 = 0
    /// QoS 1 and 2 messages dropped because the session's queue was full.
    package var droppedQueueFull: UInt64 = 0
    /// Messages that exceeded their receiver's maximum packet size.
    package var droppedTooLarge: UInt64 = 0
    /// Messages that expired before they could be sent.
    package var droppedExpired: UInt64 = 0
    /// Messages that were acknowledged although a peer had not confirmed them in time.
    package var unconfirmedByPeers: UInt64 = 0
    /// Wills dropped because their client had connected again.
    package var willsSuperseded: UInt64 = 0
    package var protocolErrors: UInt64 = 0
    /// Messages that their publisher had no permission to publish.
    package var publishesDenied: UInt64 = 0
    /// Topic filters that a client had no permission to subscribe to.
    package var subscriptionsDenied: UInt64 = 0
    /// Connections with a failed TLS handshake or an invalid TLS record.
    package var tlsFailures: UInt64 = 0
    /// WebSocket requests that were refused, and connections that sent invalid frames.
    package var webSocketFailures: UInt64 = 0
    /// Connections that did not begin with a required PROXY protocol header.
    package var proxyHeaderFailures: UInt64 = 0
    /// Connections closed as soon as they were accepted, because a connection limit was far exceeded.
    package var closedAtAccept: UInt64 = 0
    /// Clients refused because the node's connection limit was reached.
    package var refusedConnections: UInt64 = 0
    /// Clients refused because their listener's connection limit was reached.
    package var refusedListenerConnections: UInt64 = 0
    /// Clients refused because the connection limit for their address was reached.
    package var refusedAddressConnections: UInt64 = 0
    /// Clients refused because memory was short.
    package var refusedMemory: UInt64 = 0
    /// Clients refused because they had connected too often.
    package var refusedFlapping: UInt64 = 0
    /// Connections closed because CONNECT was not complete in time.
    package var connectTimeouts: UInt64 = 0
    /// How often a listener paused accepting because connections arrived too fast.
    package var acceptPauses: UInt64 = 0
    /// Clients that were denied a persistent session because the session limit was reached.
    package var sessionsNotPersisted: UInt64 = 0
    /// Messages and subscriptions refused because the topic had too many levels or bytes.
    package var refusedTopics: UInt64 = 0
    /// Subscriptions refused because the client's subscription limit was reached.
    package var refusedSubscriptions: UInt64 = 0
    /// Messages that were not retained because the store was full.
    package var refusedRetained: UInt64 = 0
    /// Clients disconnected because their queue was full.
    package var disconnectedQueueFull: UInt64 = 0
    /// Persistent subscriptions that were acknowledged although a peer had not confirmed them.
    package var subscribeTimeouts: UInt64 = 0
    /// Messages rejected because a subscriber's queue was full.
    package var rejectedQueueFull: UInt64 = 0
    /// How often reading from a client was paused because it exceeded its rate limit.
    package var rateLimitedReads: UInt64 = 0
    package var incompleteReplays: UInt64 = 0
    /// How often memory exceeded `memoryMark`. Filled in by the broker, as it concerns no shard.
    package var memoryAlarms: UInt64 = 0

    /// Messages that a client did not get because a limit of the broker or of the client was reached.
    package var publishesDropped: UInt64 { self.counts(in: .dropped).reduce(0) { $0 &+ $1.count } }

    /// The counters of a group, by the names that operators see.
    package func counts(in group: BrokerCounter.Group) -> [(name: String, count: UInt64)] {
        var counts: [(name: String, count: UInt64)] = []
        for counter in BrokerCounter.all {
            guard let place = counter.place, place.group == group else { continue }
            counts.append((name: place.name, count: self[keyPath: counter.keyPath]))
        }
        return counts
    }

    static func += (sum: inout Self, part: Self) {
        for counter in BrokerCounter.all { sum[keyPath: counter.keyPath] += part[keyPath: counter.keyPath] }
    }
}
