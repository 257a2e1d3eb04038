import Logging
import NIOCore
import Support

/// The limits that a shard checks for each message. Some change with the memory level.
struct ShardLimits {
    /// The minimum per-client queue limit in bytes, however short memory is.
    static let floorBytes = 64 * 1024
    static let clientLinesMax = 100

    private var configuredBytes: Int = 0
    /// A topic of at most this many bytes cannot exceed the limits.
    private(set) var uncheckedTopicBytes: Int = 0
    /// Whether QoS 0 messages are queued for offline clients.
    private(set) var queuesAtMostOnce: Bool = false
    /// 0 while there is enough memory; see `MemoryGovernor`.
    private(set) var memoryLevel = 0
    /// Whether memory is so short that new clients are refused.
    private(set) var refusesClients = false
    /// The maximum bytes queued for a client in its session, and separately in its connection.
    private(set) var queuedBytesMax: Int = 0
    /// Whether stored queues are limited by the disk instead of by the default limits.
    private(set) var usesDisk: Bool = false
    /// The rate limit for log lines about each limit.
    private var limitLines = [WindowedRateLimit](
        repeating: WindowedRateLimit(in: .seconds(10)),
        count: Limit.allCases.count
    )
    /// The rate limit for log lines about clients, shared by all of them.
    var clientLines = WindowedRateLimit(limit: Self.clientLinesMax, in: .seconds(10))
    /// A separate rate limit for log lines about takeovers. Many clients reconnect after a network failure, and those
    /// lines must not crowd out others.
    var takeoverLines = WindowedRateLimit(limit: Self.clientLinesMax, in: .seconds(10))

    var retainedQueueBudget = RetainedQueueBudget()

    init(_ configuration: BrokerConfiguration) {
        self.apply(configuration)
    }

    mutating func apply(_ configuration: BrokerConfiguration) {
        self.configuredBytes = configuration.maximumQueuedBytes
        if case .directory = configuration.storage {
            self.usesDisk = true
        } else {
            self.usesDisk = configuration.promotion?.hasDisk == true
        }
        self.setMemory(level: self.memoryLevel, refusesClients: self.refusesClients)
        self.queuesAtMostOnce = configuration.queuesAtMostOnce
        self.uncheckedTopicBytes = min(
            configuration.maximumTopicLevels - 1,
            configuration.maximumTopicLength,
            Int(UInt16.max)
        )
    }

    /// 64 × 2^(−n/4) for n = 0 to 3, so that the queue limit halves every four memory levels.
    private static let quarters = [64, 54, 45, 38]

    mutating func setMemory(level: Int, refusesClients: Bool) {
        self.memoryLevel = level
        self.refusesClients = refusesClients
        let bytes = (self.configuredBytes >> (level / 4)) / 64 * Self.quarters[level % 4]
        self.queuedBytesMax = level == 0 ? self.configuredBytes : min(self.configuredBytes, max(bytes, Self.floorBytes))
    }

    /// Records that a limit was reached, for rate-limited logging.
    ///
    /// - Returns: nil if no log line is due; otherwise how often the limit was reached since the last line, including
    ///   now.
    mutating func takeLine(about limit: Limit, now: NIODeadline) -> Int? {
        self.limitLines[limit.rawValue].takeLine(now).map { $0 + 1 }
    }
}

extension Shard {
    /// Counts that a limit was reached, and logs it at most once every ten seconds.
    func note(_ limit: Limit, _ metadata: @autoclosure () -> Logger.Metadata = [:]) {
        self.statistics[keyPath: limit.counter] += 1
        guard let times = self.limits.takeLine(about: limit, now: self.now) else { return }
        var metadata = metadata()
        if times > 1 { metadata["times"] = "\(times)" }
        self.logger.warning("\(limit.text)", metadata: metadata)
    }
}
