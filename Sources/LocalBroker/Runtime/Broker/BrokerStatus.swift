/// A broker's statistics, as published under `$SYS`. In a cluster, they cover only the local node.
public struct BrokerStatus: Sendable, Equatable {
    /// The time since the broker started, in seconds.
    public var uptimeSeconds = 0
    /// The number of connected clients.
    public var clientsConnected = 0
    /// The number of offline clients with a persistent session.
    public var clientsDisconnected = 0
    /// Subscriptions of all clients, without shared ones.
    public var subscriptions = 0
    /// Shared subscriptions of all clients.
    public var sharedSubscriptions = 0
    /// Retained messages, without this node's `$SYS` topics.
    public var retainedMessages = 0
    /// Bytes of the topics and payloads of retained messages.
    public var retainedBytes = 0
    /// The number of QoS 1 and 2 messages that are queued or in flight.
    public var queuedMessages = 0
    /// The size of the queued and in-flight messages, in bytes.
    public var queuedBytes = 0
    /// The resident memory of the whole process in bytes, if the system reports it.
    public var residentBytes: Int?
    /// Nil if there is no memory high-water mark.
    package var memoryMarkBytes: Int?
    /// The number of hook calls that threw an error or timed out.
    public var hookFailures: UInt64 = 0
    /// The shards' counters since the start.
    package var statistics = ShardStatistics()

    /// Creates a status with all counters at 0.
    public init() {}

    /// Network connections that were opened, MQTT or not.
    public var connectionsOpened: UInt64 { self.statistics.connectionsOpened }
    /// CONNECT packets, accepted or not.
    public var connectsReceived: UInt64 { self.statistics.connectsReceived }
    /// The number of sessions that have expired.
    public var clientsExpired: UInt64 { self.statistics.sessionsExpired }
    /// The number of MQTT packets received.
    public var packetsReceived: UInt64 { self.statistics.packetsReceived }
    /// The number of MQTT packets sent.
    public var packetsSent: UInt64 { self.statistics.packetsSent }
    /// The total size of the packets received, in bytes.
    public var bytesReceived: UInt64 { self.statistics.bytesReceived }
    /// The total size of the packets sent, in bytes.
    public var bytesSent: UInt64 { self.statistics.bytesSent }
    /// The number of PUBLISH packets received.
    public var publishesReceived: UInt64 { self.statistics.messagesReceived }
    /// The number of PUBLISH packets sent.
    public var publishesSent: UInt64 { self.statistics.messagesSent }
    /// The number of messages dropped because of a limit of the broker or the subscriber.
    public var publishesDropped: UInt64 { self.statistics.publishesDropped }
    /// Messages that expired before they could be sent.
    public var publishesExpired: UInt64 { self.statistics.droppedExpired }
    package var discarded: [DiscardReason: UInt64] = [:]
    /// The number of messages acknowledged to publishers after a peer's acknowledgement timed out.
    public var publishesUnconfirmed: UInt64 { self.statistics.unconfirmedByPeers }
    /// The total size of the payloads received, in bytes.
    public var payloadBytesReceived: UInt64 { self.statistics.payloadBytesReceived }
    /// The total size of the payloads sent, in bytes.
    public var payloadBytesSent: UInt64 { self.statistics.payloadBytesSent }
}

/// One shard's part of the broker's status.
struct ShardStatus: Sendable, Equatable {
    var clientsConnected = 0
    var clientsDisconnected = 0
    var subscriptions = 0
    var sharedSubscriptions = 0
    var queuedMessages = 0
    var queuedBytes = 0
    var statistics = ShardStatistics()
}

extension BrokerStatus {
    static func += (sum: inout Self, part: ShardStatus) {
        sum.clientsConnected += part.clientsConnected
        sum.clientsDisconnected += part.clientsDisconnected
        sum.subscriptions += part.subscriptions
        sum.sharedSubscriptions += part.sharedSubscriptions
        sum.queuedMessages += part.queuedMessages
        sum.queuedBytes += part.queuedBytes
        sum.statistics += part.statistics
    }
}
