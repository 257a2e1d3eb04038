import DunlinControl

/// The state of a bridge, as `node bridges` shows it.
public struct BridgeStatus: Hashable, Sendable {
    /// What a bridge is doing. Later releases may add states.
    public struct State: Hashable, Sendable, CustomStringConvertible {
        public let description: String

        private init(_ description: String) {
            self.description = description
        }

        /// The bridge is connected to the remote broker.
        public static let connected: State = State("connected")
        /// The bridge is not connected. It queues messages and retries.
        public static let connecting: State = State("connecting")
        /// The bridge has been removed from the settings, but its queue still exists.
        public static let orphaned: State = State("orphaned")
    }

    public var name: String
    /// The node that runs the bridge or stores its queue.
    public var node: String
    public var state: State
    /// The remote address that is in use or was tried last.
    public var address: String?
    /// The current problem, if there is one.
    public var error: String?
    public var queuedMessages: Int
    public var queuedBytes: Int
    /// Messages forwarded to the remote broker. Like the other counters, it is kept by each node and not stored.
    public var sent: UInt64
    /// Messages received from the remote broker.
    public var received: UInt64
    /// Messages that their destination has rejected. Those that were queued become dead letters; the others are
    /// discarded.
    public var rejected: UInt64
    /// Messages that were discarded because of the queue's limits.
    public var dropped: UInt64
    /// Rejected messages that are kept until they are retried or purged.
    public var deadLetters: Int
    /// Whether the bridge is connected with compression.
    public var isCompressed: Bool
    /// The IP bytes in both directions, including those of failed attempts to connect. They are counted only on Linux.
    public var wireBytes: Int
    /// What the bytes of the last one to two days come to in 30 days; `nil` in the bridge's first 70 seconds on a node.
    public var bytesPerMonth: Int?
}

extension BridgeStatus {
    init(_ item: BridgesRequest.Item) {
        self.name = item.name
        self.node = item.node
        self.state =
            switch item.state {
            case .connected: .connected
            case .connecting, .standby: .connecting
            case .orphaned: .orphaned
            }
        self.address = item.address
        self.error = item.error
        self.queuedMessages = item.queuedMessages
        self.queuedBytes = item.queuedBytes
        self.sent = item.sent
        self.received = item.received
        self.rejected = item.rejected
        self.dropped = item.dropped
        self.deadLetters = item.deadLetters ?? 0
        self.isCompressed = item.isCompressed ?? false
        self.wireBytes = item.wireBytes ?? 0
        self.bytesPerMonth = item.bytesPerMonth
    }
}
