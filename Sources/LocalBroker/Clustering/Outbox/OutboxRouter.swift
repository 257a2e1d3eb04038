package import NIOCore

/// Routes messages from the outbox to the sessions that they were meant for, wherever those are now.
///
/// Confined to the link loop.
package struct OutboxRouter {
    let shard: Shard

    package init(of broker: Broker) {
        self.init(on: broker.linkShard)
    }

    init(on linkShard: Shard) {
        self.shard = linkShard
    }

    /// Calls `body` when all earlier changes to the routes are in effect.
    package func whenRoutesApply(_ body: @escaping () -> Void) {
        let bound = NIOLoopBound(body, eventLoop: self.shard.eventLoop)
        let mailbox: ShardMailbox = self.shard.shared.mailboxes[self.shard.index]
        self.shard.shared.routes.apply([], quiesced: { mailbox.post(.command { _ in bound.value() }) })
    }

    /// Whether a slow or full subscriber on any node would receive one of the messages.
    package func isPressured(_ records: ByteBuffer) -> Bool {
        let pressure: PressureTable = self.shard.shared.pressure
        var isPressured: Bool = false
        OutboxRecords.forEach(in: records) {
            isPressured = isPressured || pressure.has(.slow, for: $0) || pressure.has(.full, for: $0)
        }
        return isPressured
    }

    /// Routes the records that are not for share groups to the selected sessions of this node and of `peers`.
    package func redirect(_ records: ByteBuffer, _ redirection: Redirection, through peers: Set<PeerSlot>) {
        self.shard.beginTick()
        self.shard.delivery.redirect(records, redirection, through: peers)
    }

    /// Like `whenStoredOrConfirmed`, but also waits while merging sessions hold too many redirected messages.
    package func whenRedirected(_ done: @escaping () -> Void) {
        self.whenStoredOrConfirmed { [shard] in
            if shard.holdsTooManyRedirections { shard.whenRedirectionsFit(done) } else { done() }
        }
    }

    /// Gives each record for share groups to members that exist now.
    package func reassign(_ records: ByteBuffer) {
        self.shard.beginTick()
        self.shard.delivery.publishToGroups(OutboxRecords.select(records) { !$0.groups.isEmpty }.records)
    }

    /// Sets the handler for forwarded or reassigned records of share groups that have no known member. `keep` returns
    /// whether it stores them.
    package func onUnassigned(_ keep: @escaping (ByteBuffer) -> Bool) {
        self.shard.delivery.keepUnassigned = keep
    }

    /// Calls `done` when this tick's messages are stored here or confirmed by the peers that they were routed to.
    package func whenStoredOrConfirmed(_ done: @escaping () -> Void) {
        let shard: Shard = self.shard
        let storage: StoragePromise? = shard.shared.storage == nil ? nil : shard.journal.awaitStorage()
        let peers: PeerPromise = shard.confirmations.awaitPeers()
        shard.journal.skipWriteDelay(atPeersToo: true)
        let check: () -> Void = {
            guard !peers.isOpen, storage?.outcome != .open else { return }
            // `whenStored` also waits for unrelated messages, which may need the space that `done` frees.
            if peers.hasFailed || storage?.outcome == .failed { shard.journal.whenStored(done) } else { done() }
        }
        storage?.afterwards.append(check)
        peers.afterwards.append { _ in check() }
    }
}

@available(*, unavailable)
extension OutboxRouter: Sendable {}
