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

    /// Nil if there is no memory high-water mark.
    var memoryMark: Int? { self.memoryBudget.markBytes > 0 ? self.memoryBudget.markBytes : nil }

    /// The sessions that this node would have after a failover.
    private var sessionsAfterFailover: Int { self.directory.count + self.adoptableSessions.load(ordering: .relaxed) }

    /// The sessions and their limit: the memory budget if that is lower than a default setting, or else the setting.
    func sessionUsage(configuredLimit: Int) -> LimitUsage {
        let configured = LimitUsage(used: self.directory.count, limit: configuredLimit)
        guard configuredLimit == MemoryBudget.sessionCountMax else { return configured }
        let fitting: Int = self.memoryBudget.sessionCount(retained: self.retained.withState { $0.footprint })
        return fitting < configuredLimit ? LimitUsage(used: self.sessionsAfterFailover, limit: fitting) : configured
    }

    /// The room that this node's pool has for retained messages, unless their size is configured.
    fileprivate var ownRetainedRoom: Int {
        guard self.retained.withState({ $0.limits.bytesMax }) == RetainedLimits().bytesMax else { return .max }
        return self.memoryBudget.retainedRoom(sessions: self.sessionsAfterFailover)
    }

    /// The largest `RetainedState.footprint` that fits on every node.
    var retainedRoom: Int { min(self.ownRetainedRoom, self.peerRetainedRoom.load(ordering: .relaxed)) }

    /// The estimated memory of the empty node and its own stored data.
    var lastingBytes: Int {
        MemoryBudget.lastingBytes(sessions: self.directory.count, retained: self.retained.withState { $0.footprint })
    }

    private var spareBytes: Int {
        self.memoryBudget.spareBytes(
            sessions: self.sessionsAfterFailover,
            retained: self.retained.withState { $0.footprint }
        )
    }

    /// The memory that failover replays may use now; nil if there is no mark.
    var replayBytes: Int? { self.memoryBudget.replayBytes(spare: self.spareBytes) }

    /// The memory that uploads may use now.
    var receiveBytes: Int { self.memoryBudget.receiveBytes(spare: self.spareBytes) }
}

/// The use of the limits on stored data. All of it is safe on any thread.
extension Broker {
    package var sessionUsage: LimitUsage {
        self.shared.sessionUsage(configuredLimit: self.shared.current.withLock { $0.maximumSessions })
    }

    package var retainedCountUsage: LimitUsage {
        self.shared.retained.withState { LimitUsage(used: $0.count, limit: $0.limits.countMax) }
    }

    package var retainedByteUsage: LimitUsage {
        let room: Int = self.shared.retainedRoom
        return self.shared.retained.withState { state in
            room - state.footprint < state.limits.bytesMax - state.messageBytes
                ? LimitUsage(used: state.footprint, limit: room)
                : LimitUsage(used: state.messageBytes, limit: state.limits.bytesMax)
        }
    }

    /// The memory that this node has for retained messages, for its peers to observe.
    package var retainedRoom: Int { self.shared.ownRetainedRoom }

    /// Sets the least memory that any peer has for retained messages.
    package func setPeerRetainedRoom(_ bytes: Int) {
        self.shared.peerRetainedRoom.store(bytes, ordering: .relaxed)
    }

    /// The number of this node's sessions, and the hashes of some of their client IDs in random order.
    package var sessionSample: (count: Int, clients: [UInt64]) { self.shared.directory.sample(count: 256) }

    /// Sets the largest number of sessions that this node would adopt if one of its peers failed.
    package func setAdoptableSessions(_ count: Int) {
        self.shared.adoptableSessions.store(count, ordering: .relaxed)
    }
}
