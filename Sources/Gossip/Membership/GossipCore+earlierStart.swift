internal import NIOCore

/// What the cluster remembers of an earlier run of this node.
struct EarlierStart: Equatable, Sendable {
    let incarnation: UInt32
    /// The boot epoch of the earlier run; nil if its tags contain none.
    let bootEpoch: UInt64?

    init(_ alive: Alive) {
        self.incarnation = alive.incarnation
        self.bootEpoch = SerfTags.decode(alive.meta)[Member.epochTag].flatMap(UInt64.init)
    }
}

/// Handles restarts with a wrong clock. The boot epoch and the first incarnation come from the wall clock, which may
/// have been set back, or may start from the same value at every boot. Other members recognise a restart by higher
/// numbers, so this node learns its previous numbers from the cluster and continues above them.
extension GossipCore {
    /// Looks for an earlier run of this node in another node's table. Call this before merging the table and
    /// responding, so that the response announces this node's return.
    ///
    /// - Returns: Whether the table describes an earlier run.
    mutating func detectEarlierStart(_ exchange: PushPull) -> Bool {
        guard self.phase == .running, !self.isOwnTable(exchange),
            let own = exchange.entries.first(where: { $0.alive.node == self.name }),
            let state = MemberState(rawValue: own.state)
        else { return false }
        let earlier = EarlierStart(own.alive)
        // Once other members know the current run, an entry with this boot epoch describes it, not an earlier run.
        guard !self.hasMergedPeerState || earlier.bootEpoch != self.bootEpoch else { return false }
        let address = NodeAddress(bytes: own.alive.address, port: own.alive.port)
        // A live entry with a different address may describe another node with the same name.
        guard state == .left || state == .dead || address == self.settings.address else { return false }
        self.supersede(earlier)
        return true
    }

    /// Raises the boot epoch and incarnation above those of an earlier run, so that this node's messages count as
    /// newer.
    mutating func supersede(_ earlier: EarlierStart) {
        if let epoch = earlier.bootEpoch, epoch >= self.bootEpoch, epoch < .max { self.renumber(epoch + 1) }
        if earlier.incarnation >= self.incarnation, earlier.incarnation <= Self.incarnationMax {
            self.raiseIncarnation(above: earlier.incarnation)
        }
    }

    /// Changes the boot epoch, but only while no other member knows it. A later change would look like a restart and
    /// close the cluster links.
    private mutating func renumber(_ epoch: UInt64) {
        let meta = SerfTags.encode(self.tags, bootEpoch: epoch)
        guard !self.hasMergedPeerState, meta.count <= SerfTags.bytesMax else { return }
        self.bootEpoch = epoch
        self.meta = meta
        self.tags = SerfTags.decode(meta)
        self.emit(.renumbered(bootEpoch: epoch))
    }
}
