import DequeModule
import DunlinClusterCore
import LocalBroker
import Logging
import NIOCore
import Support

/// The life of a promoted replica: it is started, hands over its sessions, and is stopped.
extension PromotionShell {
    /// The write may be waiting for an absent replica node, or for the disk space that the promoted replica occupies.
    private static let recordTimeMax: TimeAmount = .seconds(2)

    func open(_ primary: NodeID, isPrimaryDead: Bool) {
        let opened = Opened(clients: self.hostedReplicas.clients(of: primary.name), isPrimaryDead: isPrimaryDead)
        self.opened[primary] = opened
        // A primary that returns before the promotion has finished must keep its sessions, because nothing else has
        // their routes. No batch is claimed until then, so the two copies are merged.
        self.failover.core.opening[primary] = LinkHello.FailoverRecord(
            epoch: primary.epoch,
            batch: 0,
            isOld: self.hostedReplicas.isOld(primary.name)
        )
        let held = isPrimaryDead ? 0 : UInt32(self.settings.willPostponement.nanoseconds / 1_000_000_000)
        let bound = NIOLoopBound(self, eventLoop: self.hub.loop)
        self.hostedReplicas.takeOut(primary.name) { replica in
            guard var replica else { return bound.value.onClosed(primary) }
            replica.turn = bound.value.order.predecessors(for: primary).count
            bound.value.promote(replica, willsHeldSeconds: held, failures: 0)
        }
    }

    private func promote(_ replica: StoredReplica, willsHeldSeconds held: UInt32, failures: Int) {
        let primary: NodeID = replica.head.process
        let bound = NIOLoopBound(self, eventLoop: self.hub.loop)
        self.opened[primary]?.replica = replica
        Task(executorPreference: self.maker.executor) { [maker, logger = self.hub.logger] in
            var replica: StoredReplica = replica
            do {
                if failures > 0 { try await replica.reopen() }
                let promotedReplica = try await maker.make(replica, willsHeldSeconds: held)
                bound.eventLoop.execute { [replica] in
                    bound.value.opened[primary]?.replica = replica
                    bound.value.onOpened(promotedReplica)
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
        let primary: NodeID = replica.head.process
        guard !self.isStopping else { return }
        // The next replica node gets its turn once this one has given up.
        let yields: Bool = failures >= 3 && self.failover.hasSeveralReplicas(primary.name)
        guard self.opened[primary]?.isClosing == false, !yields else { return self.onClosed(primary) }
        RecoveryBranch.promotionRetried.mark()
        self.promote(replica, willsHeldSeconds: held, failures: failures)
    }

    private func onOpened(_ promotedReplica: PromotedReplica) {
        let notice = promotedReplica.notice
        guard let opened = self.opened[notice.primary], !opened.isClosing, !self.isStopping else {
            return self.end(promotedReplica, isDone: false)
        }
        opened.promotedReplica = promotedReplica
        self.hub.logger.notice(
            "replica promoted; this node now serves the sessions of an unavailable node",
            metadata: ["owner": "\(notice.primary.name)", "dead": "\(opened.isPrimaryDead)"]
        )
        if self.failover.hasSeveralReplicas(notice.primary.name) { self.failover.awaitReplication(of: notice.node.name) }
        promotedReplica.begin(with: self.view)
        self.sendToAll(.promotedReplica(notice))
        self.failover.onPromotion(notice, at: self.hub.configuration.name)
        self.failover.core.opening[notice.primary] = nil
        let bound = NIOLoopBound(self, eventLoop: self.hub.loop)
        promotedReplica.start(on: self.maker.executor) {
            await promotedReplica.serve()
            bound.eventLoop.execute { bound.value.onServing(notice.primary) }
        }
    }

    private func onServing(_ primary: NodeID) {
        self.noteOpen(primary)
        self.opened[primary]?.isServing = true
        self.closeOutdated()
        if self.opened[primary]?.isPrimaryDead == true { self.settle(primary) }
        if self.opened[primary]?.isAdopting == true { self.adopt(primary) }
    }

    /// The primary counts as dead, so this node adopts its sessions permanently.
    func settle(_ primary: NodeID) {
        guard let opened = self.opened[primary] else { return }
        opened.isPrimaryDead = true
        if let promotedReplica = opened.promotedReplica, opened.isServing, !opened.isClosing {
            promotedReplica.start(on: self.maker.executor) { await promotedReplica.confirmDeath() }
        }
        self.adopt(primary)
    }

    func adopt(_ primary: NodeID) {
        guard let opened = self.opened[primary] else { return }
        opened.isAdopting = true
        // Until it is serving, the promoted replica knows neither the subscribers of its wills nor which sessions have
        // already migrated.
        guard let promotedReplica = opened.promotedReplica, opened.isServing, opened.giving == nil, !opened.isClosing else { return }
        let name = self.hub.configuration.name
        let bound = NIOLoopBound(self, eventLoop: self.hub.loop)
        let failover = NIOLoopBound(self.failover, eventLoop: self.hub.loop)
        opened.giving = promotedReplica.start(on: self.maker.executor) {
            await promotedReplica.giveAll(to: name, failover)
            guard !Task.isCancelled else { return }
            bound.eventLoop.execute {
                bound.value.opened[primary]?.isGiven = true
                bound.value.failover.onReplicated(promotedReplica.notice.node.name)
            }
        }
    }

    /// - Parameter isDone: all sessions have migrated. Otherwise the primary has them.
    func close(_ primary: NodeID, isDone: Bool) {
        guard let opened = self.opened[primary], !opened.isClosing, !self.isStopping else { return }
        opened.isClosing = true
        opened.giving?.cancel()
        // If the promotion is still running, `onOpened` ends it.
        guard let promotedReplica = opened.promotedReplica else { return }
        self.end(promotedReplica, isDone: isDone)
    }

    private func end(_ promotedReplica: PromotedReplica, isDone: Bool) {
        let notice = promotedReplica.notice
        // Peers must switch to a returning primary at once. After a completed failover, messages in flight go first.
        if !isDone { self.announceEnd(of: notice.node, isDone: false) }
        let bound = NIOLoopBound(self, eventLoop: self.hub.loop)
        let deletes: Bool = !self.isStopping && !isDone
        let replica: StoredReplica? = isDone ? nil : self.opened[notice.primary]?.replica
        // The failover of the member's next data directory outranks this one, but has recovered none of its sessions.
        let isAwaited =
            self.failover.hasFailedOver(notice.primary) && self.failover.members.register.awaitsSessions(of: notice.primary)
        self.opened[notice.primary]?.ending = Task(executorPreference: self.maker.executor) {
            let stored: UInt64 = await promotedReplica.stop()
            let isNeeded: Bool = isAwaited || stored > 0 || replica?.head.wasPromoted == true || replica?.needsRepair == true
            let unfinished: StoredReplica? = isNeeded ? replica : nil
            if deletes, unfinished == nil { promotedReplica.deleteStorage() }
            bound.eventLoop.execute {
                bound.value.unsafeMessages += stored
                guard !isDone else { return bound.value.complete(promotedReplica) }
                bound.value.promoteDetached(unfinished, of: notice.primary)
            }
        }
    }

    /// Records a completed failover, and then deletes its replica. If a crash left neither, the primary could return
    /// with sessions that have ended since.
    private func complete(_ promotedReplica: PromotedReplica) {
        let primary: NodeID = promotedReplica.notice.primary
        self.announceEnd(of: promotedReplica.notice.node, isDone: true)
        var isDeleting: Bool = false
        let delete: () -> Void = { [weak self] in
            guard let self, !self.isStopping, !exchange(&isDeleting, with: true) else { return }
            let bound = NIOLoopBound(self, eventLoop: self.hub.loop)
            self.opened[primary]?.ending = Task(executorPreference: self.maker.executor) {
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
        guard self.opened[primary] == nil else { return }
        RecoveryBranch.promotedReplicaSalvaged.mark()
        self.opened[primary] = Opened(clients: ClientIndex(), isPrimaryDead: false)
        self.hostedReplicas.takeOut(primary.name) { [weak self] in self?.promoteDetached($0, of: primary, isOpen: true) }
    }

    /// Closes a failover. If there is a replica with messages of its own, its sessions are then adopted and merged.
    private func promoteDetached(_ replica: StoredReplica?, of primary: NodeID, isOpen: Bool = false) {
        guard let replica else { return self.onClosed(primary) }
        self.opened[primary]?.replica = replica
        guard !self.isStopping else { return }
        let bound: NIOLoopBound<PromotionShell> = NIOLoopBound(self, eventLoop: self.hub.loop)
        let hasRestarted: Bool = self.hub.peers[primary.name].map { $0.epoch != primary.epoch } ?? false
        let keepsWills: Bool = hasRestarted && !replica.needsRepair && !self.failover.hasFailedOver(primary)
        self.opened[primary]?.ending = Task(executorPreference: self.maker.executor) {
            [root = self.hostedReplicas.directory, logger = self.hub.logger] in
            if isOpen { await replica.close() }
            let detached: [StoredReplica] =
                await replica.detached(in: root, keepsWills: keepsWills, logger).map { [$0] } ?? []
            let found: [ReplicaGenerations] = await ReplicaGenerations.group(detached, in: root, logger)
            bound.eventLoop.execute {
                bound.value.hostedReplicas.add(found)
                bound.value.onClosed(primary)
                for replica in detached { bound.value.core.onClient(of: replica.head.process, now: bound.eventLoop.now) }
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
        self.opened[primary] = nil
        self.failover.core.opening[primary] = nil
        self.hostedReplicas.onDeleted(primary.name)
        self.core.onClosed(primary)
        self.noteOpen(primary)
    }
}
