package import NIOCore
import Protocol
import Synchronization

/// Observes the changes in this broker that other nodes must learn of.
package protocol BrokerObserver: Sendable {
    /// This node's own clients have changed their subscriptions. Called in order, on any loop, and under a lock, so it
    /// must do no more than enqueue the values.
    func routesChanged(_ changes: [RouteChange])
    /// `Broker.pressuredFilters` has changed. Called on any loop.
    func pressureChanged()
    /// This retained message was recovered from a queue, and peers may lack it. Called on any loop.
    func retainedValueRecovered(_ record: [UInt8])

    /// Calls `done` once, on any loop, when the peers have confirmed all changes reported so far, or after a timeout.
    ///
    /// - Parameter isPersistent: the changes include a persistent QoS 1 or 2 subscription, which justifies a longer
    ///   wait.
    func whenPeersKnow(isPersistent: Bool, _ done: @escaping @Sendable (_ isConfirmed: Bool) -> Void)
}

/// The broker's interface for the links to other nodes. For the link loop only, unless a method says otherwise.
extension Broker {
    /// The loop of all links to peers, which is shard 0's.
    package var linkLoop: any EventLoop { self.shards[Shard.linkShard].eventLoop }

    /// The loops of all shards, starting with the link loop.
    package var shardLoops: [any EventLoop] { self.shards.map(\.eventLoop) }

    /// The scheduler in which the links' long jobs take turns with the broker's.
    package var linkJobScheduler: LoopJobScheduler { self.linkShard.jobScheduler }

    /// The time on the clock by which messages expire. Read it only on the link loop.
    package var nowMilliseconds: UInt64 { self.shared.clock.milliseconds(at: self.linkLoop.now) }

    /// The wall clock, in milliseconds since the Unix epoch; safe on any loop.
    package var wallMilliseconds: UInt64 { self.shared.wallClock() }

    /// Retained messages; safe on any loop.
    package var retained: RetainedStore { self.shared.retained }

    /// The position that this broker had reached in each peer's stream when it last stopped.
    package var peerPositions: [PeerPosition] { self.storage?.host.peerPositions ?? [] }

    /// Deletes the stored position of a peer that will not return.
    package func deletePosition(of peer: String) {
        guard self.shared.storage != nil else { return }
        self.linkShard.journal.storeInBackground(.delete(.setting(PeerPosition.settingPrefix + peer)))
    }

    /// Reports changes to the observer from now on. A broker without peers has no observer, and does not track changes.
    ///
    /// - Returns: the current subscriptions of this node's clients.
    package func observe(_ observer: any BrokerObserver) -> [RouteChange] {
        self.shared.observer.withLock { $0 = observer }
        return self.shared.routes.observe { observer.routesChanged($0) }
    }

    /// Makes a peer a subscriber of this broker.
    package func attachPeer(name: String) -> PeerOutlet {
        self.linkShard.attachPeer(name: name, ownName: self.identity.name)
    }

    /// Removes a peer permanently. Its routes are deleted, and no more messages are collected for it.
    package func detachPeer(_ peer: PeerSlot) {
        self.linkShard.detachPeer(peer)
    }

    /// Sets whether a peer is absent and may return. While it is absent, only QoS 1 and 2 messages are collected for
    /// it, and no publisher waits for it unless `PeerOutlet.awaitedUntil` is set. The caller must remove all of its
    /// routes except those of persistent sessions.
    package func setAbsent(_ peer: PeerOutlet, _ isAbsent: Bool) {
        peer.isAbsent = isAbsent
        guard isAbsent else {
            peer.awaitedUntil = nil
            peer.isRedundant = false
            return
        }
        peer.hasConfirmed = false
        if peer.awaitedUntil == nil { peer.releaseAll() }
        self.setLinked(peer.slot, true)
        self.setCongested(peer.slot, false)
    }

    /// Changes some of a peer's subscriptions.
    package func applyPeerRoutes(_ peer: PeerSlot, _ changes: [RouteChange]) {
        self.shared.routes.apply([.updatePeer(Shard.subscriberID(ofPeer: peer), changes)])
    }

    /// Replaces all of a peer's subscriptions in one step.
    package func replacePeerRoutes(_ peer: PeerSlot, _ all: [RouteChange]) {
        self.shared.routes.apply([.replacePeer(Shard.subscriberID(ofPeer: peer), all)])
    }

    /// Waits until publishers see all earlier changes to the routes. Safe on any loop.
    package func peerRoutesApplied() async {
        await withCheckedContinuation { continuation in
            self.shared.routes.apply([], published: { continuation.resume() })
        }
    }

    /// Sets whether the link to a peer is full. While it is, the broker stops reading from clients that publish to that
    /// peer at QoS 1 or 2.
    package func setCongested(_ peer: PeerSlot, _ isCongested: Bool) {
        self.shared.congestedPeers.set(peer, isCongested)
    }

    /// The filters of this node's slow and full subscribers.
    package var pressuredFilters: [PressuredFilter] { self.shared.pressure.local }

    /// Replaces the filters of a peer's slow and full subscribers.
    package func setPressure(_ filters: [PressuredFilter], of peer: PeerSlot) {
        self.shared.pressure.replace(filters, of: .peer(peer))
    }

    /// Sets whether there is a link to a peer. Without one, its members of share groups are chosen only if there are no
    /// others.
    package func setLinked(_ peer: PeerSlot, _ isLinked: Bool) {
        self.shared.unlinkedPeers.set(peer, !isLinked)
    }

    /// Delivers messages of a peer to this node's clients, and stores the retained ones.
    ///
    /// - Parameters:
    ///   - records: message records, each preceded by its length as a variable byte integer. Reading stops at the first
    ///     that is malformed.
    ///   - routed: the result of `route` for the same records. It is ignored if it is out of date.
    ///   - position: the position in the peer's stream after these records. It is stored atomically with QoS 2
    ///     messages, so that a restarted broker does not accept them again. With QoS 1 it may be stored later, but
    ///     never earlier.
    ///   - stored: called if `areStored` is false, once the QoS 1 and 2 messages have been stored or delivered.
    /// - Returns: how many records were read, and whether they can be acknowledged at once.
    package func publishFromPeer(
        _ peer: PeerSlot,
        _ records: UnsafeRawBufferPointer,
        routed: RoutedBatch? = nil,
        position: PeerPosition? = nil,
        stored: @escaping () -> Void
    ) -> (count: Int, areStored: Bool) {
        self.linkShard.publishFromPeer(peer, records, routed: routed, position: position, stored: stored)
    }

    /// Matches a peer's messages in advance. Must be called on the loop of the shard `index`.
    package func route(_ records: ByteBuffer, onShard index: Int) -> RoutedBatch {
        // The result holds no pointers into the records.
        records.withUnsafeReadableBytes { self.shards[index].value.delivery.route($0) }
    }

    /// Whether the routes to sessions are still those with which the batch was matched.
    package func isCurrent(_ batch: RoutedBatch) -> Bool {
        self.linkShard.delivery.isCurrent(batch)
    }

    /// Reassigns messages for share groups to other members, because their peer has gone without confirming them.
    ///
    /// - Parameter records: records that name share groups, each preceded by its length.
    package func redispatch(_ records: ByteBuffer) {
        self.linkShard.delivery.redispatch(records)
    }

    /// Stores a retained message that a peer sent to synchronize the retained stores. The message is also delivered to
    /// subscribers that have not received it.
    ///
    /// - Returns: false if the record cannot be read.
    package func storeFromPeer(_ record: UnsafeRawBufferPointer) -> Bool {
        self.linkShard.storeFromPeer(record)
    }

    var linkShard: Shard { self.shards[Shard.linkShard].value }
}

extension Shard {
    static func subscriberID(ofPeer slot: PeerSlot) -> SubscriberID {
        SubscriberID(shard: UInt16(Self.linkShard), slot: slot, kind: .peer)
    }

    fileprivate func attachPeer(name: String, ownName: String) -> PeerOutlet {
        let slot = PeerSlot(self.delivery.outlets.count)
        let outlet = PeerOutlet(name: name, slot: slot)
        self.delivery.outlets.append(outlet)
        self.shared.nodeHashes.withLock {
            $0.own = Self.nodeHash(ownName)
            $0.peers.append(Self.nodeHash(name))
        }
        self.shared.peerCount.add(1, ordering: .relaxed)
        return outlet
    }

    private static func nodeHash(_ name: String) -> UInt64 {
        Array(name.utf8).withUnsafeBytes { StableHash.hash($0) }
    }

    /// Slots are never reused, because a route or a record in transit to this shard may still refer to one.
    fileprivate func detachPeer(_ slot: PeerSlot) {
        guard let outlet = self.delivery.outlets[Int(slot)] else { return }
        outlet.releaseAll()
        self.delivery.outlets[Int(slot)] = nil
        self.shared.congestedPeers.set(slot, false)
        self.shared.unlinkedPeers.set(slot, false)
        self.shared.stalledPeers.set(slot, false)
        self.shared.peerCount.subtract(1, ordering: .relaxed)
        self.shared.routes.apply([.removePeer(Self.subscriberID(ofPeer: slot))])
    }

    fileprivate func publishFromPeer(
        _ peer: PeerSlot,
        _ records: UnsafeRawBufferPointer,
        routed: RoutedBatch?,
        position: PeerPosition?,
        stored: @escaping () -> Void
    ) -> (count: Int, areStored: Bool) {
        self.beginTick()
        // Sessions may change slots while the messages are delivered. The peers that a session refuses cannot change
        // during the call, because only this loop changes them.
        let isLaggingPeer: Bool = !self.delivery.sessions(refusing: peer).isEmpty
        var intake = PeerIntake(context: PublishContext(scope: .clients, node: peer, isFromLaggingPeer: isLaggingPeer))
        if let routed, !isLaggingPeer, self.delivery.isCurrent(routed) {
            self.apply(routed, of: records, &intake)
        } else {
            self.publish(records: records, &intake)
        }
        if let position, self.holdsTooManyRedirections {
            self.confirmWhenRedirectionsFit(through: position, isExact: intake.isExact, stored)
            return (intake.count, false)
        }
        if !intake.areStored { self.journal.whenPeerMayForget(through: position, isExact: intake.isExact, stored) }
        return (intake.count, intake.areStored)
    }

    /// Postpones the confirmation of a peer's batch. It also waits for storage, because it covers all earlier batches.
    private func confirmWhenRedirectionsFit(through position: PeerPosition, isExact: Bool, _ body: @escaping () -> Void)
    {
        guard self.shared.storage != nil else { return self.whenRedirectionsFit(body) }
        self.journal.whenPeerMayForget(through: position, isExact: isExact) { self.whenRedirectionsFit(body) }
    }

    /// The progress of delivering one batch of a peer's records.
    private struct PeerIntake {
        let context: PublishContext
        var count: Int = 0
        var areStored: Bool = true
        /// At least one record has QoS 2.
        var isExact: Bool = false
    }

    private func apply(_ routed: RoutedBatch, of records: UnsafeRawBufferPointer, _ intake: inout PeerIntake) {
        var buffers: [ByteBuffer] = routed.crossShardBuffers.map(\.buffer)
        for step in routed.steps {
            switch step {
            case .unmatched(let range):
                // The range is within bounds because it was computed from these same records.
                self.publish(records: UnsafeRawBufferPointer(rebasing: records[range]), &intake)
            case .matched(let run):
                self.delivery.apply(run, from: &buffers, peer: intake.context.node)
                intake.count += run.count
                if run.storingShards != 0 { intake.areStored = false }
                if run.hasExactlyOnce { intake.isExact = true }
            }
        }
    }

    /// - Parameter records: read in place. Anything that keeps a message must copy it.
    private func publish(records: UnsafeRawBufferPointer, _ intake: inout PeerIntake) {
        let count: Int = MessageRecord.forEach(in: records) { message in
            if message.qos == .exactlyOnce { intake.isExact = true }
            if message.id.isWill, !self.wills.admit(message.id, from: intake.context.node) {
                guard message.retain, message.stamp != 0, message.groups.isEmpty else { return }
                self.storeSupersededWill(message)
                if self.shared.storage != nil, message.qos != .atMostOnce { intake.areStored = false }
                return
            }
            let message = message.origin.count > 0 ? self.delivery.checkOrigin(message) : message
            let awaits =
                message.groups.count > 0
                ? self.delivery.publishToGroups(message, isOwnFirst: true)
                : self.delivery.publish(message, intake.context).awaits
            if awaits.storage, message.qos != .atMostOnce { intake.areStored = false }
            // A share group's message was forwarded to another peer. Waiting for that peer could deadlock if it also
            // waits for this node, so the message is stored instead.
            if awaits.peers, self.confirmations.storeForwarded() { intake.areStored = false }
        }
        intake.count += count
    }
}
