import NIOCore
import Synchronization

/// Publishes wills, and stores them so that they outlive the process. `WillRegistry` explains their order.
/// [MQTT-3.1.2-8]
extension Shard {
    /// Publishes the will of a client that has disconnected, or starts its Will Delay Interval.
    func publishOrDelay(_ will: StoredWill?, of session: Session) {
        if let will {
            if will.delaySeconds == 0 || session.state.expirySeconds == 0 || self.isStopping {
                self.publish(will, of: session)
            } else {
                session.delayedWill = will
                session.timers.publishWill(at: self.due(afterSeconds: will.delaySeconds))
                self.storeWill(will, of: session, dueAt: self.nowMilliseconds + UInt64(will.delaySeconds) * 1000)
            }
        }
        if session.delayedWill == nil { self.forgetWill(of: session) }
    }

    /// Publishes a will whose delay is over.
    func publishDueWill(of session: Session) {
        guard self.now >= session.timers.willDue else { return }
        session.timers.publishWill(at: .distantFuture)
        guard let will = session.delayedWill.take() else { return }
        self.publish(will, of: session)
        self.forgetWill(of: session)
    }

    /// Publishes a delayed will at once, because its session is ending.
    func publishWill(ofEnding session: Session) {
        if let will = session.delayedWill.take() { self.publish(will, of: session) }
        self.forgetWill(of: session)
    }

    /// - Parameter formerOwner: the will's client, if it has no session any more but is still known.
    func publish(_ will: StoredWill, of session: Session?, formerOwner: OfflineAccess.Owner? = nil) {
        if let session, session.lifecycle.origin != .application, self.isRevoked(will, of: session.owner) { return }
        guard !self.lateWills.drops(will, of: session) else { return }
        let expiry = will.expirySeconds.map { self.nowMilliseconds + UInt64($0) * 1000 } ?? 0
        let owner: OfflineAccess.Owner? = session?.owner ?? formerOwner
        var awaitsPeers: Bool = false
        func route(_ message: MessageView) {
            guard let admitted = self.wills.admit(own: message) else { return }
            self.willStore.onPublished()
            if let onWillPublished {
                var record = ByteBuffer()
                MessageRecord.appendWithLength(admitted, qos: admitted.qos, to: &record)
                onWillPublished(record)
            }
            PublicationTime.with(self.shared.wallClock(), addedTo: admitted) { dated in
                awaitsPeers = self.delivery.publish(dated, publisher: session).awaits.peers
            }
        }
        will.withMessage(expiry: expiry) {
            self.delivery.withIngressRules($0, clientID: owner?.clientID.text, userName: owner?.userName?.text, route)
        }
        // Keep the will stored until the peers have it, because no publisher would send it again. A stopping node skips
        // this step, because it stores all unconfirmed messages in its outbox.
        if awaitsPeers, !self.isStopping, let number: UInt64 = self.storeWithoutSession(will) {
            OutboxRouter(on: self).whenStoredOrConfirmed { self.journal.store(.delete(.will(session: number))) }
        }
        // A promise ties the deliveries on other shards to this submission. Otherwise the will's deletion could be
        // stored before them, and a crash would lose it.
        if self.pending.awaitedShards != 0, self.shared.storage != nil { _ = self.journal.awaitStorage() }
    }

    /// - Parameter dueAt: by the broker's clock; 0 while the client is connected.
    func storeWill(_ will: StoredWill, of session: Session, dueAt: UInt64 = 0) {
        guard self.shared.storage != nil else { return }
        self.journal.store(self.willStore.put(will, of: session, dueAt: dueAt))
        if let client: JournalEntry = self.willStore.putClient(of: session) { self.journal.store(client) }
    }

    /// Stores a will that a later process or a promoted replica publishes at once.
    ///
    /// - Returns: the number of its row; nil without a storage.
    func storeWithoutSession(_ will: StoredWill) -> UInt64? {
        guard self.shared.storage != nil else { return nil }
        let number: UInt64 = self.shared.makeSessionNumber()
        self.journal.store(WillStore.put(will, as: number, dueAt: 0))
        return number
    }

    /// Replication can start while clients are connected. Stores the client ID of each clean session that has a will,
    /// so that a replica node recognizes the client.
    func storeClientsOfWills() {
        self.beginTick()
        for session in self.sessions.values {
            if let client: JournalEntry = self.willStore.putClient(of: session) { self.journal.store(client) }
        }
    }

    /// Deletes the stored will, which has been published or withdrawn.
    func forgetWill(of session: Session) {
        guard let (number, hasSessionRow) = self.willStore.remove(from: session) else { return }
        self.journal.store(.delete(.will(session: number)))
        guard hasSessionRow else { return }
        self.journal.store(.delete(.session(number)))
        self.provisional.onEnded(session, storedAs: number)
    }

    /// Publishes all delayed wills when a broker without storage stops, because its sessions end with it.
    /// [MQTT-3.1.2-8]
    func publishDelayedWills() {
        for session in self.sessions.values {
            guard let will = session.delayedWill else { continue }
            session.delayedWill = nil
            self.publish(will, of: session)
        }
    }

    /// Publishes the stored wills of an earlier process's clients whose sessions have ended.
    func publishOrphanedWills() {
        self.beginTick()
        self.shared.wills.awaitsRoutes.store(false, ordering: .relaxed)
        for (stored, owner) in self.willStore.takeOrphans() {
            if let will = StoredWill(stored), owner.map({ self.isRevoked(will, of: $0) }) != true {
                self.publish(will, of: nil, formerOwner: owner)
            }
            self.journal.store(.delete(.will(session: stored.session)))
        }
    }
}

extension Session {
    var owner: OfflineAccess.Owner { OfflineAccess.Owner(clientID: self.clientID, userName: self.state.userName) }
}
