import Synchronization

/// A client's traffic counters and queue sizes.
public struct MQTTStatistics: Hashable, Sendable {
    /// The number of connections that a server has accepted.
    public var connections = 0
    /// The number of messages sent, including retransmissions.
    public var messagesSent: UInt64 = 0
    /// The number of messages received, including redeliveries.
    public var messagesReceived: UInt64 = 0
    public var bytesSent: UInt64 = 0
    public var bytesReceived: UInt64 = 0
    /// The number of queued outgoing messages.
    public var messagesQueued: Int = 0
    /// The number of messages sent but not yet acknowledged.
    public var messagesInFlight = 0
}

/// Written on the client's event loop, and readable on any thread.
final class StatisticsBox: Sendable {
    private let content = Mutex(MQTTStatistics())

    var value: MQTTStatistics { self.content.withLock { $0 } }

    func update(_ change: (inout MQTTStatistics) -> Void) {
        self.content.withLock { change(&$0) }
    }
}

extension MQTTClient {
    /// A snapshot of the client's statistics.
    public var statistics: MQTTStatistics { self.statisticsBox.value }
}
