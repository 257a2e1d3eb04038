/// How a node replicates its storage to other nodes.
package struct ReplicaConfiguration: Sendable, Hashable {
    /// The number of replicas; 0 for none.
    package var count: Int
    /// The operator has not configured replication. It begins only once another node can hold a replica.
    package var isAutomatic = false
    package var withoutReplica = WithoutReplica.degrade
    /// The node's failure domain, such as a building or a power supply. Replica nodes in other zones are preferred.
    package var zone: String?
    /// Whether the node has a data directory. If so, its replica nodes need one too.
    package var hasStorage: Bool
    /// Where the replicas of other nodes are stored; nil to keep them in memory.
    package var directory: String?
    /// The boot epoch whose sessions the node found in its storage at startup; 0 for none.
    package var lastBootEpoch: UInt64 = 0
    /// The last batch in the node's storage at startup. A replica that has later batches must not be discarded.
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

/// How a node handles messages that need an acknowledgement while no replica is in sync.
package enum WithoutReplica: String, Sendable, CaseIterable {
    /// The node acknowledges the messages although no other node has them, and logs and counts that.
    case degrade
    /// The node acknowledges a message only when a replica has it.
    case wait
    /// The node rejects the messages after a short wait.
    case reject
}

extension ReplicaConfiguration {
    static let countTag = "replicas"
    static let zoneTag = "zone"
    static let storageTag = "storage"
    static let lastBootEpochTag = "after"
    /// This tag is not in `tagNames`, because those names are reserved: a configuration that sets a tag of this name
    /// would be rejected, although earlier releases accept it.
    static let lastBatchTag: String = "after-batch"

    /// The names of the tags that `tags` may have.
    package static let tagNames = [Self.countTag, Self.zoneTag, Self.storageTag, Self.lastBootEpochTag]

    /// Whether a message is as safe on its publisher's node as in a replica. This is false if this node has a data
    /// directory, because the publisher's node keeps the message only in memory.
    var publisherCopySuffices: Bool {
        self.count == 1 && !self.hasStorage && self.zone == nil && self.withoutReplica == .degrade
    }

    /// Whether the node replicates only because it joins a cluster. Lacking a replica is then a fault only while another
    /// member could hold one.
    var isOptional: Bool { self.isAutomatic && !self.hasStorage }

    /// Whether a member with these gossip tags replicates in the same way, and so can hold this node's replica.
    package func canBeHeld(byMemberWith tags: [String: String]) -> Bool {
        guard self.count > 0, tags[Self.countTag] != nil else { return false }
        return tags[Self.storageTag] == nil ? !self.hasStorage : !self.isOptional
    }

    /// The gossip tags that announce this configuration to the other members.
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
