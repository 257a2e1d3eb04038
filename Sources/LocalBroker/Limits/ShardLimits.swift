import Logging
import NIOCore
import Support

/// The limits that a shard checks for each message. Some change with the memory level.
struct ShardLimits {
    /// How many bytes may wait for a client that takes nothing, however short memory is.
    static let floorBytes = 64 * 1024
    static let clientLinesMax = 100

    private var configuredBytes: Int = 0
    /// A topic of at most so many bytes cannot exceed the limits.
    private(set) var uncheckedTopicBytes: Int = 0
    /// Whether QoS 0 messages wait for absent clients.
    private(set) var queuesAtMostOnce: Bool = false
    /// 0 while there is enough memory; see `MemoryGovernor`.
    private(set) var memoryLevel = 0
    /// Whether memory is so short that new clients are refused.
    private(set) var refusesClients = false
    /// How many bytes may wait for a client in its session, and as many again in its connection.
    private(set) var queuedBytesMax: Int = 0
    /// Whether stored queues are limited by the disk instead of by the default limits.
    private(set) var usesDisk: Bool = false
    /// Log lines about each limit.
    private var limitLines = [Allowance](repeating: Allowance(in: .seconds(10)), count: Limit.allCases.count)
    /// Log lines about what clients do, however many they are.
    var clientLines = Allowance(most: Self.clientLinesMax, in: .seconds(10))
    /// Many clients connect again after a network failure. Their lines have a budget of their own, so that they hide no
    /// others.
    var takeoverLines = Allowance(most: Self.clientLinesMax, in: .seconds(10))

    var retainedQueueBudget = RetainedQueueBudget()

    init(_ configuration: BrokerConfiguration) {
        self.apply(configuration)
    }

    mutating func apply(_ configuration: BrokerConfiguration) {
        self.configuredBytes = configuration.maximumQueuedBytes
        if case .directory = configuration.storage {
            self.usesDisk = true
        } else {
            self.usesDisk = configuration.standsIn?.hasDisk == true
        }
        self.setMemory(level: self.memoryLevel, refusesClients: self.refusesClients)
        self.queuesAtMostOnce = configuration.queuesAtMostOnce
        self.uncheckedTopicBytes = min(
            configuration.maximumTopicLevels - 1,
            configuration.maximumTopicLength,
            Int(UInt16.max)
        )
    }

    /// What is left of 64 after each of four levels. Every four levels halve it.
    private static let quarters = [64, 54, 45, 38]

    mutating func setMemory(level: Int, refusesClients: Bool) {
        self.memoryLevel = level
        self.refusesClients = refusesClients
        let bytes = (self.configuredBytes >> (level / 4)) / 64 * Self.quarters[level % 4]
        self.queuedBytesMax = level == 0 ? self.configuredBytes : min(self.configuredBytes, max(bytes, Self.floorBytes))
    }

    /// A limit was reached.
    ///
    /// - Returns: nil if no line is due; else how often it was reached since the last one, this time included.
    mutating func takeLine(about limit: Limit, now: NIODeadline) -> Int? {
        self.limitLines[limit.rawValue].takeLine(now).map { $0 + 1 }
    }
}

extension Shard {
    /// Counts that a limit was reached, and logs it now and then.
    func note(_ limit: Limit, _ metadata: @autoclosure () -> Logger.Metadata = [:]) {
        self.statistics[keyPath: limit.counter] += 1
        guard let times = self.limits.takeLine(about: limit, now: self.now) else { return }
        var metadata = metadata()
        if times > 1 { metadata["times"] = "\(times)" }
        self.logger.warning("\(limit.text)", metadata: metadata)
    }
}
