import Logging
import NIOCore
import Protocol
import Synchronization

/// Applies the decisions of the `WillRegistry`, which explains the mechanism, to one shard's connections, wills and
/// queues.
///
/// A value that the shard creates on demand. Confined to the shard's event loop.
struct WillOrdering {
    private static let reconnectSeconds: UInt32 = 60

    let shard: Shard

    private var registry: WillRegistry { self.shard.shared.wills }
    private var hadPeers: Bool {
        if self.registry.hasPreviousPeers.load(ordering: .relaxed) { return true }
        return self.shard.shared.sessionClaims.withLock { $0 != nil }
    }

    // MARK: Connections

    /// Gives a connection its epoch and its will an identity, before the will is stored.
    func identify(_ connection: Connection, of session: Session) {
        guard self.registry.startStamp != 0 else { return }
        // A client ID that was just assigned has no earlier connection to supersede.
        let isAssigned: Bool =
            connection.connect.assignedClientID != nil && !connection.listener.configuration.usesUserNameAsClientID
        guard connection.will != nil || !isAssigned && self.hadPeers else { return }
        let proposed = AcceptedConnection(session.clientID, epoch: session.state.epoch)
        let epoch: UInt64 = self.registry.epoch(for: proposed, orAfter: self.stampOfRetainedWill(for: connection))
        self.shard.shared.observe(epoch: epoch)
        connection.epoch = epoch
        guard connection.will != nil else { return }
        connection.will?.id = MessageID(willOf: AcceptedConnection(session.clientID, epoch: epoch))
        connection.will?.stampFloor = self.shard.shared.makeStamp().rawValue
        connection.will?.keepAliveSeconds = connection.connect.keepAlive
    }

    /// While a member is absent, the timestamp of a will that is retained on the connection's will topic; otherwise 0.
    ///
    /// The connection's epoch must exceed this timestamp, because a restart empties the registry, and the member may
    /// return with an older will from a clock that was ahead.
    private func stampOfRetainedWill(for connection: Connection) -> UInt64 {
        // The pointer does not leave the closure.
        guard self.shard.shared.reconciliation.retainsHistory.load(ordering: .relaxed),
            let topic: [UInt8] = connection.will?.topic,
            let entry: RetainedEntry = topic.withUnsafeBytes({ self.shard.shared.retained.entry(topic: $0) }),
            !entry.isTombstone
        else { return 0 }
        return entry.isWill ? entry.stamp.rawValue : 0
    }

    /// Calls `body` once the client's earlier wills have been delivered on this node. If the connection is still open
    /// then, it supersedes the client's other connections, and `body` must accept it.
    func accept(_ connection: Connection, of session: Session, _ body: @escaping () -> Void) {
        guard connection.isOpen, connection.epoch != 0 else { return body() }
        let accepted: AcceptedConnection = AcceptedConnection(session.clientID, epoch: connection.epoch)
        if self.registry.accept(accepted, will: connection.will, nowSeconds: self.shard.now.seconds) { return body() }
        ShardDrain.run(from: self.shard) { self.accept(connection, of: session, body) }
    }

    /// An accepted connection is ending. Call this before taking its will.
    func onClosing(_ connection: Connection, of session: Session) {
        guard connection.epoch != 0 else { return }
        let id: MessageID = self.registry.close(
            AcceptedConnection(session.clientID, epoch: connection.epoch),
            lastReadSeconds: connection.timer.lastReceived.seconds
        )
        connection.will?.id = id
        if connection.hasLostVirtualAddress { self.shard.lateWills.dropIfOutdated(of: connection) }
    }

    /// Disconnects clients whose wills have reached a subscriber, and repairs the wills of connections that only appear
    /// superseded, as when this node's clock was behind during a network partition. Call this every second on one
    /// shard.
    func renewContested() {
        let clients: Set<UInt64> = self.registry.contestedClients
        guard !clients.isEmpty else { return }
        for mailbox in self.shard.shared.mailboxes { mailbox.post(.command { $0.wills.renew(clients) }) }
    }

    private func renew(_ clients: Set<UInt64>) {
        self.shard.beginTick()
        let now: Int = self.shard.now.seconds
        for session in self.shard.sessions.values where session.phase == .present {
            guard let connection = session.connection, connection.isOpen, connection.epoch != 0 else { continue }
            let old: AcceptedConnection = AcceptedConnection(session.clientID, epoch: connection.epoch)
            guard clients.contains(old.client) else { continue }
            if connection.will != nil, self.registry.hasDeliveredWill(of: old) {
                self.publishWillUnlessReconnected(connection, of: session)
                self.disconnectAfterWill(connection)
                continue
            }
            guard
                let renewed = self.registry.renew(
                    old,
                    lastReadSeconds: connection.timer.lastReceived.seconds,
                    nowSeconds: now
                )
            else { continue }
            self.shard.shared.observe(epoch: renewed.epoch)
            connection.epoch = renewed.epoch
            connection.will?.id = MessageID(willOf: renewed)
            guard connection.clientAccess?.suspension.hasWill != true else { continue }
            if let will = connection.will { self.shard.storeWill(will, of: session) }
        }
    }

    /// Publishes the will unless the client reconnects in time. Subscribers on this side of the partition have not
    /// received the will, and the client may have failed without this node noticing.
    private func publishWillUnlessReconnected(_ connection: Connection, of session: Session) {
        // A client with an assigned ID cannot be recognized when it returns.
        guard connection.connect.assignedClientID == nil else { return }
        self.onClosing(connection, of: session)
        guard let will: StoredWill = connection.will else { return }
        let closedAt: HybridTimestamp = self.shard.shared.makeStamp()
        let delay: TimeAmount = .seconds(Int64(max(will.delaySeconds, Self.reconnectSeconds)))
        // The session may end before the will is due.
        let number: UInt64? = self.shard.storeWithoutSession(will)
        self.awaitReconnect(
            will,
            of: session.owner,
            storedAs: number,
            closedAt: closedAt,
            until: self.shard.now + delay
        )
    }

    /// Checks every second, so that a restart is unlikely to publish the will of a client that has returned.
    private func awaitReconnect(
        _ will: StoredWill,
        of owner: OfflineAccess.Owner,
        storedAs number: UInt64?,
        closedAt: HybridTimestamp,
        until deadline: NIODeadline
    ) {
        self.shard.eventLoop.assumeIsolated().scheduleTask(in: .seconds(1)) { [weak shard] in
            guard let shard, !shard.isStopping else { return }
            shard.beginTick()
            // A newer value shows that the device has returned with another ID. The pointer does not leave the closure.
            let last: HybridTimestamp? = will.topic.withUnsafeBytes { shard.shared.retained.stamp(topic: $0) }
            if last?.rawValue ?? 0 <= closedAt.rawValue, !shard.shared.wills.isSuperseded(will.id, asOf: .max) {
                guard shard.now >= deadline else {
                    return shard.wills.awaitReconnect(
                        will,
                        of: owner,
                        storedAs: number,
                        closedAt: closedAt,
                        until: deadline
                    )
                }
                shard.publish(will, of: nil, formerOwner: owner)
            }
            if let number { shard.journal.store(.delete(.will(session: number))) }
        }
    }

    /// Disconnects the clients whose wills have become the retained values of these topics since they connected. This
    /// is needed if the node that published a will has since restarted, and so no longer announces the publication.
    func disconnectWillOwners(ofRetained stamps: [[UInt8]: UInt64]) {
        for session in self.shard.sessions.values where session.phase == .present {
            guard let connection = session.connection, let will: StoredWill = connection.will, will.retain,
                let stamp: UInt64 = stamps[will.topic], will.stampFloor < stamp,
                will.withMessage(expiry: 0, { self.shard.isRetained(payloadOf: $0) })
            else { continue }
            self.disconnectAfterWill(connection)
        }
    }

    /// Disconnects a client that subscribers regard as offline, because the client announces that it is online only
    /// when it reconnects.
    private func disconnectAfterWill(_ connection: Connection) {
        self.shard.logger.notice(
            "another node published the client's will during a network partition; disconnecting the client",
            metadata: connection.metadata
        )
        connection.will = nil
        connection.disconnect(.unspecifiedError, "your will was published during a network partition; reconnect")
    }

    // MARK: Publishing

    /// Prepares a will for publication on this node. Returns nil if it is superseded.
    func admit(own will: MessageView) -> MessageView? {
        var will: MessageView = will
        // The timestamp is chosen before the check. If the store has a later connection's value by then, the registry
        // knows that connection.
        will.stamp = will.retain && will.id.isWill ? self.stamp(for: will) : 0
        return !will.id.isWill || self.admit(will.id, isOwn: true) ? will : nil
    }

    /// Whether a will may be routed. If not, it is counted as superseded.
    func admit(_ will: MessageID, isOwn: Bool) -> Bool {
        let now: Int = self.shard.now.seconds
        guard self.registry.admit(will, isOwn: isOwn, nowSeconds: now) else {
            self.shard.statistics.willsSuperseded += 1
            return false
        }
        if will.isPresumed { self.registry.note([will.connection], nowSeconds: now) }
        return true
    }

    /// Whether a will from a peer may be routed. If not, it is counted as superseded.
    func admit(_ will: MessageID, from peer: PeerSlot) -> Bool {
        guard let name: String = self.shard.delivery.outlets[Int(peer)]?.name,
            self.registry.soleLostPeer.withLock({ $0?.name == name }), self.dropsFromSoleLostPeer(will)
        else { return self.admit(will, isOwn: false) }
        return false
    }

    /// Whether a message from the only peer that this node has lost is a will that must be dropped. Such a will is
    /// counted as superseded.
    ///
    /// If that peer has presumed a will, the client's node has not failed, and publishes the will when it is due. This
    /// node cannot know that for a connection that began before its own start.
    private func dropsFromSoleLostPeer(_ id: MessageID) -> Bool {
        guard id.isPresumed, id.sequence >= self.registry.startStamp else { return false }
        self.shard.statistics.willsSuperseded += 1
        return true
    }

    /// Records that a subscriber has received a presumed will. If the will's client is still connected, it is
    /// disconnected, so that it announces itself again.
    @inline(never)
    func onDelivered(presumed will: MessageID) {
        self.registry.note([will.connection.deliveryNotice], nowSeconds: self.shard.now.seconds)
    }

    /// The timestamp for a retained will: normally just high enough to replace this node's retained value. The current
    /// time would be unsafe. An isolated node cannot know that the client has reconnected, so its will would replace
    /// the new connection's value on every node.
    private func stamp(for will: MessageView) -> UInt64 {
        let shared: BrokerShared = self.shard.shared
        var stamp: UInt64 = max(1, will.stamp)
        // Two cases use the current time: a promoted replica, which may lack the primary's last value, and a single
        // node, which sees every reconnection.
        let isSingle: Bool = !self.hadPeers && will.stamp >= self.registry.startStamp
        if isSingle || shared.configuration.promotion != nil { stamp = max(stamp, shared.makeStamp().rawValue) }
        let hostRetained: RetainedStore? = self.registry.hostRetained.withLock { $0 }
        let stores: [RetainedStore?] = [shared.retained, hostRetained]
        for store in stores {
            guard let last = store?.stamp(topic: will.topic) else { continue }
            stamp = max(stamp, min(last.rawValue, UInt64.max - 1) + 1)
        }
        if will.payload.isEmpty {
            // After a restart, a tombstone's remaining lifetime is derived from its timestamp.
            let now: UInt64 = shared.wallClock()
            let earliest: UInt64 = now - min(now, shared.retained.tombstoneMilliseconds / 2)
            stamp = max(stamp, HybridTimestamp(milliseconds: earliest).rawValue)
        }
        return HybridTimestamp(rawValue: stamp).next(isDeletion: will.payload.isEmpty).rawValue
    }

    /// The delayed will that migrates with a session. When it leaves a promoted replica, it must be able to replace
    /// retained values that the primary accepted but never forwarded.
    func migratingWill(of session: Session) -> StoredWill? {
        guard var will = session.delayedWill else { return nil }
        guard will.id.isWill, let primary = self.shard.shared.configuration.promotion?.failedPrimaries.node else {
            return will
        }
        guard !self.shard.lateWills.drops(will, of: session) else {
            session.delayedWill = nil
            return nil
        }
        if (session.state.provisional?.original.node ?? primary) == primary {
            will.stampFloor = max(will.stampFloor, self.registry.startStamp)
        }
        return will
    }

    // MARK: Queues

    /// Whether a message is a superseded will, which the caller must drop. Such a will is counted in the statistics.
    ///
    /// - Parameter serial: ignore connections that became known after this position in the `ConnectionLog`.
    func drops(_ id: MessageID, asOf serial: UInt64 = .max) -> Bool {
        guard id.isWill, self.registry.isSuperseded(id, asOf: serial) else { return false }
        self.shard.statistics.willsSuperseded += 1
        return true
    }

    /// Whether a queued will must be dropped, because it is false or was already superseded when its session was last
    /// merged. Such a will is counted in the statistics.
    func drops(_ id: MessageID, mergedAt epoch: UInt64) -> Bool {
        guard
            self.registry.isRefuted(id)
                || epoch != 0 && id.isWill && self.registry.isSuperseded(id.asQueued, before: epoch)
        else { return false }
        self.shard.statistics.willsSuperseded += 1
        return true
    }

    /// Filters waiting messages before they are appended to a queue that was filled elsewhere, and that may therefore
    /// contain messages of later connections. The result is only suitable for appending.
    func withoutSuperseded(_ messages: SessionQueue, asOf serial: UInt64 = .max) -> SessionQueue {
        Self.removing(from: messages) { self.drops($0.asQueued, asOf: serial) }
    }

    /// Whether the only peer that this node has lost had adopted this copy of one of this node's sessions. The wills in
    /// its queue were then published during the partition.
    func isAdoptedBySoleLostPeer(_ copy: SessionState) -> Bool {
        guard copy.provisional?.original.node == self.shard.shared.nodeEpoch.load(ordering: .relaxed),
            let source: UInt64 = copy.ledger?.homes.last?.node
        else { return false }
        return self.registry.soleLostPeer.withLock { $0?.epoch == source }
    }

    /// Filters the messages that a merge adds to a session, as `withoutSuperseded` does.
    ///
    /// - Parameter isFromSoleLostPeer: the result of `isAdoptedBySoleLostPeer` for the copy that had the messages.
    func filterMerged(_ messages: SessionQueue, isFromSoleLostPeer: Bool) -> SessionQueue {
        Self.removing(from: messages) {
            isFromSoleLostPeer && self.dropsFromSoleLostPeer($0) || self.drops($0.asQueued)
        }
    }

    private static func removing(from messages: SessionQueue, where dropsWill: (MessageID) -> Bool) -> SessionQueue {
        var hasWills: Bool = false
        messages.forEachWaiting { _, record in
            if MessageRecord.read(record)?.id.isWill == true { hasWills = true }
        }
        guard hasWills else { return messages }
        var kept: SessionQueue = SessionQueue()
        messages.forEachWaiting { entry, record in
            if let message = MessageRecord.read(record), dropsWill(message.id) { return }
            _ = kept.add(migrated: record, entry)
        }
        return kept
    }

    /// The position in the `ConnectionLog` after which no connection has messages in the source's part of a migrating
    /// queue. That part ends at the markers, and each node announces its connections ahead of its marker.
    func horizon(of session: Session, _ cutover: MigrationCutover) -> UInt64 {
        // Markers do not apply to shared subscriptions.
        guard session.state.shares.isEmpty, cutover.hasMarker(from: MigrationCutover.ownOrigin) else { return .max }
        for case let outlet? in self.shard.delivery.outlets where !cutover.hasMarker(from: outlet.slot) { return .max }
        return cutover.connectionSerial
    }
}

@available(*, unavailable)
extension WillOrdering: Sendable {}

extension Shard {
    var wills: WillOrdering { WillOrdering(shard: self) }
}
