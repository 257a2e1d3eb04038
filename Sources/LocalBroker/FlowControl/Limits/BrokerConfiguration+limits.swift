/// The forms that limits take in `BrokerConfiguration`.
extension BrokerConfiguration {
    /// A rate limit that allows bursts.
    public struct Rate: Sendable, Equatable {
        /// The average number allowed per second, at least 1.
        public var perSecond: Int
        /// The number allowed at once after an idle period, at least 1.
        public var burst: Int

        /// Creates a rate limit. The burst defaults to `perSecond`.
        public init(perSecond: Int, burst: Int? = nil) {
            self.perSecond = max(1, perSecond)
            self.burst = max(1, burst ?? perSecond)
        }
    }

    /// What happens to messages for a client whose queue is full.
    public enum QueueFullPolicy: String, Sendable, CaseIterable {
        /// The new message is dropped.
        case dropNewest
        /// The oldest messages that are not in flight are dropped. In the connection's buffer, this affects only QoS 0.
        case dropOldest
        /// The client is disconnected, in MQTT 5 with 0x97. The new message is dropped, as are further ones while the
        /// client is offline.
        case disconnect
    }

    /// A limit that temporarily bans clients that reconnect too often.
    public struct FlapLimit: Sendable, Equatable {
        /// The maximum number of connections by one client identifier in the period ``within``.
        public var connects: Int
        /// The period over which connections are counted, rounded up to at least one whole second.
        public var within: Duration
        /// The duration of the ban, rounded up to at least one whole second.
        public var holdOff: Duration

        /// Creates a limit that bans a client for `holdOff` if it connects more than `connects` times in a period.
        public init(connects: Int, within: Duration, holdOff: Duration) {
            self.connects = max(1, connects)
            self.within = within
            self.holdOff = holdOff
        }
    }

    /// A high-water mark for the process's resident memory.
    public enum MemoryMark: Sendable, Equatable {
        /// No limit.
        case off
        /// A size in bytes.
        case bytes(Int)
        /// A fraction, above 0 and up to 1, of the cgroup's memory limit, or of physical memory if there is none.
        case share(Double)
    }
}
