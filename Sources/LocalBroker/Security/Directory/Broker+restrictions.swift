extension Broker {
    /// The restrictions of this node's settings, data and cluster.
    package var restrictions: Restrictions { self.shared.access.restrictions.all }

    /// Whether the node's data or cluster has restrictions that its own settings lack.
    package var lacksRestrictions: Bool { self.shared.access.restrictions.areMissing }

    /// Stores and enforces a member's restrictions. Returns whether any of them is new.
    package func onAnnounced(_ restrictions: Restrictions) -> Bool {
        guard self.shared.access.restrictions.add(restrictions) else { return false }
        if self.storage != nil {
            let shard = self.shards[Shard.linkShard]
            shard.eventLoop.execute { shard.value.journal.store(.put(.setting(self.restrictions.setting))) }
        }
        if self.lacksRestrictions { self.endOpenAccess() }
        return true
    }
}
