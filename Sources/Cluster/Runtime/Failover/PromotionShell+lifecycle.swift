import DequeModule
import DunlinClusterCore
import LocalBroker
import Logging
import NIOCore
import Support

/// The life of a promoted replica: it is started, hands over its sessions, and is stopped.
extension PromotionShell {
    /// How long to wait for the failover record to be stored before the replica is deleted anyway. The write may be
    /// waiting for an absent replica node, or for the disk space that the promoted replica occupies.
    private static let recordTimeMax: TimeAmount = .seconds(2)

    func beginPromotion(_ primary: NodeID, isPrimaryDead: Bool) {
        let promoted = Promotion(clients: self.hostedReplicas.clients(of: primary.name), isPrimaryDead: isPrimaryDead)
        self.promoted[primary] = promoted
        // A primary that returns before the promotion has finished must keep its sessions, because no other node has
        // their routes. The record therefore reports batch 0 until then, so that the two copies are merged.
        self.failover.core.promoting[primary] = LinkHello.FailoverRecord(
            epoch: primary.epoch,
            batch: 0,
            mayBeStale: self.hostedReplicas.mayBeStale(primary.name)
        )
        let held = isPrimaryDead ? 0 : UInt32(self.core.settings.willPostponement.nanoseconds / 1_000_000_000)
        let bound = NIOLoopBound(self, eventLoop: self.hub.loop)
        self.hostedReplicas.detach(primary.name) { replica in
            guard var replica else { return bound.value.onClosed(primary) }
            replica.rank = bound.value.order.predecessors(for: primary).count
            bound.value.promote(replica, willsHeldSeconds: held, failures: 0)
        }
    }

    private func promote(_ replica: StoredReplica, willsHeldSeconds held: UInt32, failures: Int) {
        let primary: NodeID = replica.header.process
        let bound = NIOLoopBound(self, eventLoop: self.hub.loop)
        self.promoted[primary]?.replica = replica
        Task(executorPreference: self.factory.executor) { [factory, logger = self.hub.logger] in
            var replica: StoredReplica = replica
            do {
                if failures > 0 { try await replica.reopen() }
                let promotedReplica = try await factory.make(replica, willsHeldSeconds: held)
                replica.discardSessionTables()
                bound.eventLoop.execute { [replica] in
                    bound.value.promoted[primary]?.replica = replica
                    bound.value.onPromoted(promotedReplica)
                }
            } catch {
                await replica.close()
                logger.log(
                    level: failures == 0 ? .error : .debug,
                    "cannot promote the replica of a failed node; its sessions are unavailable; retrying",
                    metadata: ["owner": "\(primary.name)", "reason": "\(plainDescription(of: error))"]
                )
                bound.eventLoop.scheduleTask(in: .seconds(1)) { [replica] in
                    bound.value.retry(replica, willsHeldSeconds: held, failures: failures + 1)
                }
            }
        }
    }

    private func retry(_ replica: StoredReplica, willsHeldSeconds held: UInt32, failures: Int) {
        let primary: NodeID = replica.header.process
        guard !self.isStopping else { return }
        // After three failures this node gives up, so that the next replica node can promote its replica.
        let yields: Bool = failures >= 3 && self.failover.hasSeveralReplicas(primary.name)
        guard self.promoted[primary]?.isClosing == false, !yields else { return self.onClosed(primary) }
        RecoveryBranch.promotionRetried.mark()
        self.promote(replica, willsHeldSeconds: held, failures: failures)
    }

    private func onPromoted(_ promotedReplica: PromotedReplica) {
        let notice = promotedReplica.notice
        guard let promoted = self.promoted[notice.primary], !promoted.isClosing, !self.isStopping else {
            return self.end(promotedReplica, isDone: false)
        }
        promoted.promotedReplica = promotedReplica
        self.hub.logger.notice(
            "replica promoted; this node now serves the sessions of an unavailable node",
            metadata: ["owner": "\(notice.primary.name)", "dead": "\(promoted.isPrimaryDead)"]
        )
        if self.failover.hasSeveralReplicas(notice.primary.name) {
            self.failover.awaitReplication(of: notice.node.name)
        }
        promotedReplica.begin(with: self.view)
        self.sendToAll(.promotedReplica(notice))
        self.failover.onPromotion(notice, at: self.hub.configuration.name)
        self.failover.core.promoting[notice.primary] = nil
        let bound = NIOLoopBound(self, eventLoop: self.hub.loop)
        promotedReplica.start(on: self.factory.executor) {
            await promotedReplica.serve()
            bound.eventLoop.execute { bound.value.onServing(notice.primary) }
        }
    }

    private func onServing(_ primary: NodeID) {
        self.notePromoted(primary)
        self.promoted[primary]?.isServing = true
        self.closeOutdated()
        if self.promoted[primary]?.isPrimaryDead == true { self.settle(primary) }
        if self.promoted[primary]?.isAdopting == true { self.adopt(primary) }
    }

    /// The primary counts as dead, so this node adopts its sessions permanently.
    func settle(_ primary: NodeID) {
        guard let promoted = self.promoted[primary] else { return }
        promoted.isPrimaryDead = true
        if let promotedReplica = promoted.promotedReplica, promoted.isServing, !promoted.isClosing {
            promotedReplica.start(on: self.factory.executor) { await promotedReplica.confirmDeath() }
        }
        self.adopt(primary)
    }

    func adopt(_ primary: NodeID) {
        guard let promoted = self.promoted[primary] else { return }
        promoted.isAdopting = true
        // Until it is serving, the promoted replica knows neither the subscribers of its wills nor which sessions have
        // already migrated.
        guard let promotedReplica = promoted.promotedReplica, promoted.isServing, promoted.handoff == nil,
            !promoted.isClosing
        else { return }
        let name = self.hub.configuration.name
        let bound = NIOLoopBound(self, eventLoop: self.hub.loop)
        let failover = NIOLoopBound(self.failover, eventLoop: self.hub.loop)
        promoted.handoff = promotedReplica.start(on: self.factory.executor) {
            await promotedReplica.handOffAll(to: name, failover)
            guard !Task.isCancelled else { return }
            bound.eventLoop.execute {
                bound.value.promoted[primary]?.isHandedOff = true
                bound.value.failover.onReplicated(promotedReplica.notice.node.name)
            }
        }
    }

    /// - Parameter isDone: true if all sessions have migrated, and false if the primary has them.
    func close(_ primary: NodeID, isDone: Bool) {
        guard let promoted = self.promoted[primary], !promoted.isClosing, !self.isStopping else { return }
        promoted.isClosing = true
        promoted.handoff?.cancel()
        // If the promotion is still running, `onPromoted` ends it.
        guard let promotedReplica = promoted.promotedReplica else { return }
        self.end(promotedReplica, isDone: isDone)
    }

    private func end(_ promotedReplica: PromotedReplica, isDone: Bool) {
        let notice = promotedReplica.notice
        // Announce the end now, because peers must switch to a returning primary at once. After a completed failover,
        // the announcement waits for the messages in flight.
        if !isDone { self.announceEnd(of: notice.node, isDone: false) }
        let bound = NIOLoopBound(self, eventLoop: self.hub.loop)
        let deletes: Bool = !self.isStopping && !isDone
        let replica: StoredReplica? = isDone ? nil : self.promoted[notice.primary]?.replica
        // The member may have returned with a new data directory and failed over again. That later failover supersedes
        // this one but recovers none of this replica's sessions, so the replica may still be needed.
        let isAwaited =
            self.failover.hasFailedOver(notice.primary)
            && self.failover.core.members.register.awaitsSessions(of: notice.primary)
        self.promoted[notice.primary]?.ending = Task(executorPreference: self.factory.executor) {
            let stored: UInt64 = await promotedReplica.stop()
            let isNeeded: Bool =
                isAwaited || stored > 0 || replica?.header.wasPromoted == true || replica?.needsRepair == true
            let unfinished: StoredReplica? = isNeeded ? replica : nil
            if deletes, unfinished == nil { promotedReplica.deleteStorage() }
            bound.eventLoop.execute {
                bound.value.unsafeMessages += stored
                guard !isDone else { return bound.value.complete(promotedReplica) }
                bound.value.promoteDetached(unfinished, of: notice.primary)
            }
        }
    }

    /// Records a completed failover, and then deletes its replica. If a crash left neither the record nor the replica,
    /// the primary could return with sessions that have ended since.
    private func complete(_ promotedReplica: PromotedReplica) {
        let primary: NodeID = promotedReplica.notice.primary
        self.announceEnd(of: promotedReplica.notice.node, isDone: true)
        // Do not list the promotion of a detached replica, which has a derived name, as a completed failover. It only
        // adds messages to sessions that are elsewhere already.
        if !primary.name.isPromotedReplicaName {
            self.completed.append((promotedReplica.notice, promotedReplica.recoveredSessionCount, self.hub.loop.now))
            self.completed = self.completed.suffix(Self.completedMax)
        }
        var isDeleting: Bool = false
        let delete: () -> Void = { [weak self] in
            guard let self, !self.isStopping, !exchange(&isDeleting, with: true) else { return }
            let bound = NIOLoopBound(self, eventLoop: self.hub.loop)
            self.promoted[primary]?.ending = Task(executorPreference: self.factory.executor) {
                promotedReplica.deleteStorage()
                bound.eventLoop.execute { bound.value.onClosed(primary) }
            }
        }
        guard !self.isStopping, let broker: Broker = self.failover.broker else { return delete() }
        OutboxStorage(of: broker).afterWrite(delete)
        self.hub.loop.assumeIsolated().scheduleTask(in: Self.recordTimeMax, delete)
    }

    /// Recovers the messages of a replica that an earlier process had promoted, although the sessions are elsewhere
    /// now.
    func salvage(_ primary: NodeID) {
        guard self.promoted[primary] == nil else { return }
        RecoveryBranch.promotedReplicaSalvaged.mark()
        self.promoted[primary] = Promotion(clients: ClientIndex(), isPrimaryDead: false)
        self.hostedReplicas.detach(primary.name) { [weak self] in self?.promoteDetached($0, of: primary, isOpen: true) }
    }

    /// Closes a failover. If there is a replica with messages of its own, its sessions are then adopted and merged.
    private func promoteDetached(_ replica: StoredReplica?, of primary: NodeID, isOpen: Bool = false) {
        guard let replica else { return self.onClosed(primary) }
        self.promoted[primary]?.replica = replica
        guard !self.isStopping else { return }
        let bound: NIOLoopBound<PromotionShell> = NIOLoopBound(self, eventLoop: self.hub.loop)
        let hasRestarted: Bool = self.hub.peers[primary.name].map { $0.epoch != primary.epoch } ?? false
        let keepsWills: Bool = hasRestarted && !replica.needsRepair && !self.failover.hasFailedOver(primary)
        self.promoted[primary]?.ending = Task(executorPreference: self.factory.executor) {
            [root = self.hostedReplicas.directory, logger = self.hub.logger] in
            if isOpen { await replica.close() }
            let detached: [StoredReplica] =
                await replica.detached(in: root, keepsWills: keepsWills, logger).map { [$0] } ?? []
            let found: [ReplicaGenerations] = await ReplicaGenerations.group(detached, in: root, logger)
            bound.eventLoop.execute {
                bound.value.hostedReplicas.add(found)
                bound.value.onClosed(primary)
                for replica in detached {
                    bound.value.core.onClient(of: replica.header.process, now: bound.eventLoop.now)
                }
            }
        }
    }

    private func announceEnd(of node: NodeID, isDone: Bool) {
        self.ended.append((node, isDone))
        if self.ended.count > Self.endedMax { _ = self.ended.popFirst() }
        self.sendToAll(.promotionEnded(node, isDone: isDone))
        self.failover.onPromotionEnded(node, isDone: isDone)
    }

    private func onClosed(_ primary: NodeID) {
        self.promoted[primary] = nil
        self.failover.core.promoting[primary] = nil
        self.hostedReplicas.onDeleted(primary.name)
        self.core.onClosed(primary)
        self.notePromoted(primary)
    }
}
