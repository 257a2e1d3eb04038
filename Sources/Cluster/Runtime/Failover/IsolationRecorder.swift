import LocalBroker

/// Stores the time since which the node has been serving without any peer. If its data directory turns out to be
/// retired, only the data from before that time is set aside.
struct IsolationRecorder {
    /// How far the start of the isolation is backdated, to cover the time until a network partition is noticed.
    private static let detectionSeconds: UInt64 = 60

    private var start: IsolationStart?
    private var stored: IsolationStart?
    private var wasLinked: Bool = false
    private var hasHadMembers: Bool

    init(_ broker: Broker?) {
        self.stored = broker?.storedIsolation
        self.start = self.stored
        self.hasHadMembers = broker?.storedMemberRecords != nil
    }

    /// Records whether the node is isolated. Call it before the node accepts clients, and then at every heartbeat.
    mutating func update(isLinked: Bool, _ broker: Broker) {
        self.hasHadMembers = self.hasHadMembers || isLinked
        let now = broker.isolationStart(
            secondsAgo: exchange(&self.wasLinked, with: isLinked) ? Self.detectionSeconds : 0
        )
        self.start = isLinked ? nil : now.earliest(self.start ?? now)
        // Store the start of an isolation only once the node has served clients. A host may boot with a date in the
        // past, and a start time taken from that date would make old messages look new.
        guard self.hasHadMembers, self.start != self.stored, isLinked || broker.hasServed else { return }
        self.stored = self.start
        broker.storeIsolation(self.start)
    }
}
