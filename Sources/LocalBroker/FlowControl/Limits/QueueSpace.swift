import NIOCore

/// Divides a data volume among the stored queues.
///
/// A queue may grow while it is smaller than the space that is still free, less a reserve. Each queue that fills up
/// thus leaves room for the others and for its own migration. `AbandonedSessions` frees more when a share is used up.
///
/// The type does no I/O and reads no clock. All sizes are in bytes.
struct QueueSpace: Sendable {
    struct Limits: Hashable, Sendable {
        var offline: Int
        var connected: Int
    }

    /// The disk space that a queued message uses in addition to its record.
    static let rowBytes: Int = 64

    /// The lowest and highest value of this period and the previous one.
    private struct Extremes: Sendable {
        let period: TimeAmount
        var periodEnd: NIODeadline = .distantPast
        var current: ClosedRange<Int> = 0...0
        var previous: ClosedRange<Int> = 0...0

        var lowest: Int { min(self.current.lowerBound, self.previous.lowerBound) }
        var highest: Int { max(self.current.upperBound, self.previous.upperBound) }

        mutating func note(_ value: Int, now: NIODeadline) {
            if now >= self.periodEnd {
                (self.previous, self.current, self.periodEnd) = (self.current, value...value, now + self.period)
            }
            self.current = min(self.current.lowerBound, value)...max(self.current.upperBound, value)
        }
    }

    private var capacities: Extremes = Extremes(period: .hours(1))
    private var totalUse: Extremes = Extremes(period: .minutes(10))
    private var database: (size: Int, used: Int) = (0, 0)
    private var replicaUse: Int = 0
    /// Whether the volume has less room than the shares alone would ever leave, because another program has filled it.
    ///
    /// The shares then shrink to nothing, and must not drop messages that a publisher or a peer can still keep. Queues
    /// take what is left instead, and further messages stay unacknowledged (`SpaceGuard`).
    private(set) var isCrowdedOut: Bool = false

    /// The free space plus the space of this node's database and replicas. The recent maximum is used, so that queue
    /// limits do not shrink if another program fills the disk temporarily. Publishers then wait, instead of having
    /// their messages acknowledged and dropped.
    var capacity: Int { self.capacities.highest }

    /// The space in use. Replicas count, because a failover moves their queues into the database. They count only after
    /// a delay, because a queue that has just migrated is in both the database and a replica.
    private var used: Int { max(self.database.used, self.totalUse.lowest) }

    /// - Parameters:
    ///   - reserve: see `DiskSpace.reserve`.
    ///   - hasObsoleteQueues: `used` includes queues that have migrated or ended, and are being deleted.
    mutating func onDatabase(
        size: Int,
        used: Int,
        free: Int,
        reserve: Int = 0,
        hasObsoleteQueues: Bool = false,
        now: NIODeadline
    ) {
        self.isCrowdedOut = free + size - used < max((free + size) / 20, reserve / 2)
        self.database = (size, hasObsoleteQueues ? min(used, self.database.used) : used)
        self.note(capacity: free + size, now: now)
    }

    mutating func onReplicas(size: Int, used: Int, free: Int, now: NIODeadline) {
        self.replicaUse = used
        self.note(capacity: free + size + self.database.size, now: now)
    }

    private mutating func note(capacity: Int, now: NIODeadline) {
        self.capacities.note(capacity, now: now)
        self.totalUse.note(self.database.used + self.replicaUse, now: now)
    }

    var limits: Limits {
        let (free, tenth) = (self.capacity - self.used, self.capacity / 10)
        // Short queues may use part of the reserve, so that abandoned sessions cannot displace them.
        let offline = max(free - 4 * tenth, (free - tenth) / 16, 0)
        return Limits(offline: offline, connected: max(offline, (free - 2 * tenth) / 3 * 5))
    }
}

extension Broker {
    /// Whether a data volume limits the queues.
    package var hasQueueSpace: Bool { self.shared.storage?.space != nil }

    /// Nil without a data directory.
    package var freeDiskBytes: Int? { self.shared.volume?.free }

    /// Accounts for the replicas that this node holds. Safe on any thread.
    package func noteReplicaSpace(size: Int, used: Int) {
        guard let free: Int = self.shared.volume?.free else { return }
        self.shared.storage?.space?.updateQueueSpace { $0.onReplicas(size: size, used: used, free: free, now: .now()) }
    }
}
