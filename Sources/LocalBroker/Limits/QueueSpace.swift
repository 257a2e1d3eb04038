import NIOCore

/// Divides a data volume among the stored queues.
///
/// A queue may grow while it is smaller than the space that is still free, less a reserve. Each queue that fills up thus
/// leaves room for the others and for its own migration, and nothing has to be evicted.
///
/// A value without I/O or clock. All sizes are in bytes.
struct QueueSpace: Sendable {
    struct Limits: Hashable, Sendable {
        var offline: Int
        var connected: Int
    }

    /// What a queued message takes on disk besides its record.
    static let rowBytes: Int = 64
    private static let period: TimeAmount = .hours(1)

    /// The highest capacity in this period and the previous one. If another program fills the disk for a while, publishers
    /// should wait, rather than have their messages acknowledged and dropped.
    private var capacities: (current: Int, previous: Int) = (0, 0)
    private var periodEnd: NIODeadline = .distantPast
    private var database: (size: Int, used: Int) = (0, 0)
    private var replicaUse: Int = 0
    /// The volumes that hold this node's replicas.
    var replicaVolumes: [VolumeUse] = []

    /// The free space, and that which this node's database and the replicas here take.
    var capacity: Int { max(self.capacities.current, self.capacities.previous) }
    var used: Int { self.database.used + self.replicaUse }

    mutating func onDatabase(size: Int, used: Int, free: Int, now: NIODeadline) {
        self.database = (size, used)
        self.note(capacity: free + size, now: now)
    }

    mutating func onReplicas(size: Int, used: Int, free: Int, now: NIODeadline) {
        self.replicaUse = used
        self.note(capacity: free + size + self.database.size, now: now)
    }

    private mutating func note(capacity: Int, now: NIODeadline) {
        if now >= self.periodEnd {
            (self.capacities, self.periodEnd) = ((0, self.capacities.current), now + Self.period)
        }
        self.capacities.current = max(self.capacities.current, capacity)
    }

    var limits: Limits {
        var limits = Limits(offline: .max, connected: .max)
        for volume in self.replicaVolumes + [VolumeUse(capacity: self.capacity, used: self.replicaUse)] {
            let free: Int = volume.capacity - volume.used - self.database.used
            let tenth: Int = volume.capacity / 10
            // Short queues may use part of the reserve, so that abandoned sessions cannot displace them.
            let offline: Int = max(free - 4 * tenth, (free - tenth) / 16, 0)
            limits.offline = min(limits.offline, offline)
            limits.connected = min(limits.connected, max(offline, (free - 2 * tenth) / 3 * 5))
        }
        return limits
    }
}

extension Broker {
    /// Accounts for the replicas that this node holds. Safe on any thread.
    package func noteReplicaSpace(size: Int, used: Int) {
        guard let free: Int = self.shared.volume?.free else { return }
        self.shared.storage?.space?.updateQueueSpace { $0.onReplicas(size: size, used: used, free: free, now: .now()) }
    }

    /// Limits the queues to what fits on the volumes of this node's replicas. Safe on any thread.
    ///
    /// - Returns: the use of this node's own volume; nil without a data directory.
    package func exchangeVolumeUse(ofReplicaNodes volumes: [VolumeUse]) -> VolumeUse? {
        let space: QueueSpace? = self.shared.storage?.space?.updateQueueSpace { $0.replicaVolumes = volumes }
        return space.map { VolumeUse(capacity: $0.capacity, used: $0.used) }
    }
}
