/// How a node keeps copies of what it stores at other nodes.
package struct ReplicaConfiguration: Sendable, Hashable {
    /// How many other nodes have a copy; 0 for none.
    package var count: Int
    /// Nobody has asked for copies. So they begin only when another node can keep them and all can take part in a failover.
    package var isAutomatic = false
    package var withoutReplica = WithoutReplica.degrade
    /// Where the node is, such as a building or a power supply. Backups are sought in other zones first.
    package var zone: String?
    /// Whether the node has a data directory. Then its backups need one too.
    package var hasStorage: Bool
    /// Where copies of other nodes' storage go; nil to keep them in memory.
    package var directory: String?
    /// The boot epoch whose sessions the node goes on with; 0 for none.
    package var lastBootEpoch: UInt64 = 0
    /// The last batch in its storage at startup. A replica that has later ones must not be discarded.
    package var lastBatch: UInt64 = 0

    package init(
        count: Int = 0,
        withoutReplica: WithoutReplica = .degrade,
        zone: String? = nil,
        hasStorage: Bool = false,
        directory: String? = nil
    ) {
        self.count = count
        self.withoutReplica = withoutReplica
        self.zone = zone
        self.hasStorage = hasStorage
        self.directory = directory
    }
}

/// What a node does with what it must acknowledge while no other node has a whole copy.
package enum WithoutReplica: String, Sendable, CaseIterable {
    /// It acknowledges what it alone has, logs that and counts it.
    case degrade
    /// It acknowledges nothing until another node has it.
    case wait
    /// It tells clients after a moment that they are refused.
    case reject
}

extension ReplicaConfiguration {
    static let countTag = "replicas"
    static let zoneTag = "zone"
    static let storageTag = "storage"
    static let lastBootEpochTag = "after"
    /// Not among `tagNames`, as that would reject configurations that earlier releases accept.
    static let lastBatchTag: String = "after-batch"

    /// The names of the tags that `tags` may have.
    package static let tagNames = [Self.countTag, Self.zoneTag, Self.storageTag, Self.lastBootEpochTag]

    /// Whether a message is as safe with its publisher's node as with the backup. Not with a data directory: that node keeps it in
    /// memory only.
    var isHeldEnough: Bool {
        self.count == 1 && !self.hasStorage && self.zone == nil && self.withoutReplica == .degrade
    }

    /// What other members must know of it, as tags of the ring.
    package var tags: [String: String] {
        guard self.count > 0 else { return [:] }
        var tags = [Self.countTag: "\(self.count)"]
        tags[Self.zoneTag] = self.zone
        if self.hasStorage { tags[Self.storageTag] = "1" }
        if self.lastBootEpoch > 0 { tags[Self.lastBootEpochTag] = "\(self.lastBootEpoch)" }
        if self.lastBootEpoch > 0 { tags[Self.lastBatchTag] = "\(self.lastBatch)" }
        return tags
    }
}
