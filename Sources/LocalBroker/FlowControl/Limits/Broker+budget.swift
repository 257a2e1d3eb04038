import Synchronization

/// How much of a limit is in use.
package struct LimitUsage: Sendable, Equatable {
    package var used: Int
    package var limit: Int

    package init(used: Int, limit: Int) {
        self.used = used
        self.limit = limit
    }

    /// Rounded down. A limit of 0 counts as reached.
    package var percent: Int { self.limit > 0 ? self.used * 100 / self.limit : 100 }
}

extension BrokerShared {
    var memoryBudget: MemoryBudget { MemoryBudget(markBytes: self.memoryMarkBytes.load(ordering: .relaxed)) }

    /// The sessions that this node would have after a failover.
    private var sessionsAfterFailover: Int { self.directory.count + self.adoptableSessions.load(ordering: .relaxed) }

    /// The sessions and their limit: the memory budget if that is lower than a default setting, or else the setting.
    func sessionUsage(configuredLimit: Int) -> LimitUsage {
        let configured = LimitUsage(used: self.directory.count, limit: configuredLimit)
        guard configuredLimit == MemoryBudget.sessionCountMax else { return configured }
        let (count, bytes) = self.retained.withState { ($0.count, $0.budgetedBytes) }
        let fitting = self.memoryBudget.sessionCount(retainedCount: count, retainedBytes: bytes)
        return fitting < configuredLimit ? LimitUsage(used: self.sessionsAfterFailover, limit: fitting) : configured
    }

    /// Tells the retained store how much of its memory the sessions have borrowed.
    func updateRetainedLoan() {
        self.retained.setLoan(self.memoryBudget.loan(toSessions: self.sessionsAfterFailover))
    }

    /// The memory that failover replays may use now; nil if there is no mark.
    var replayBytes: Int? {
        self.memoryBudget.replayBytes(
            sessions: self.sessionsAfterFailover,
            retainedCount: self.retained.count,
            retainedBytes: self.retained.bytes
        )
    }
}

/// The use of the limits on stored data. All of it is safe on any thread.
extension Broker {
    package var sessionUsage: LimitUsage {
        self.shared.sessionUsage(configuredLimit: self.shared.current.withLock { $0.maximumSessions })
    }

    package var retainedCountUsage: LimitUsage {
        self.shared.retained.withState { LimitUsage(used: $0.count, limit: $0.limits.clientCountMax) }
    }

    package var retainedByteUsage: LimitUsage {
        self.shared.retained.withState { LimitUsage(used: $0.budgetedBytes, limit: $0.limits.clientBytesMax) }
    }

    /// Sets the largest number of sessions that this node would adopt if one of its peers failed.
    package func setAdoptableSessions(_ count: Int) {
        self.shared.adoptableSessions.store(count, ordering: .relaxed)
    }
}
