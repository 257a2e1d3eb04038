import DunlinClusterCore
import LocalBroker
import Logging
import NIOCore

/// The replicas that this node holds for other nodes. `ReplicaReceiver` decides what to do with each batch, and
/// `ReplicaStore` stores it.
///
/// Owned by the link loop.
final class HostedReplicas: ReplicationLaneReceiver {
    private final class Kept {
        var receiver: ReplicaReceiver
        let store: ReplicaStore
        /// The primary's current connection, and the boot epoch of the process that opened it.
        weak var link: IncomingLink?
        var linkEpoch: UInt64 = 0
        /// Estimates how far the primary's clock for message expiry is behind this node's.
        var clock = PeerClock()
        /// When the last replication frame arrived.
        var lastHeard: NIODeadline?
        /// When the primary was last heard on the link for messages.
        var lastHeardOnLink: NIODeadline?
        /// The store is comparing the replica with a page.
        var isComparing = false
        /// Another node has a newer replica, or has adopted the sessions.
        var isOutdated = false
        var backlog = ReplicaBacklog()
        var isTimerArmed = false
        /// A sync is scheduled or queued, and will cover every batch that the store has reported so far.
        var isSyncPending: Bool = false

        init(_ replicas: ReplicaGenerations, epoch: UInt64, of hostedReplicas: HostedReplicas) {
            var replicas: ReplicaGenerations = replicas
            replicas.factory = hostedReplicas.factory
            let newest = replicas.newest.flatMap { $0.isDamaged ? nil : $0.head }
            self.receiver = ReplicaReceiver(
                epoch: newest?.epoch ?? epoch,
                applied: newest?.position,
                isComplete: newest?.isComplete ?? false
            )
            self.store = ReplicaStore(
                replicas,
                executor: hostedReplicas.executor,
                logger: hostedReplicas.logger,
                onCorruption: hostedReplicas.onCorruption
            )
        }
    }

    /// Leaves time for the sync itself to finish within a second of the write.
    private static let syncDelay: TimeAmount = .milliseconds(750)

    private let loop: any EventLoop
    /// The parent of each primary's directory; nil if replicas are in memory.
    let directory: String?
    private let logger: Logger
    private let executor: (any TaskExecutor)?
    private let factory: StoredReplica.StorageFactory?
    private let onCorruption: @Sendable (SQLiteStorage.Damage) -> Void
    var spaceMonitor: ReplicaSpaceMonitor
    /// This node's own storage is failing, so primaries must not rely on it.
    var isRefusing: Bool = false {
        didSet { if self.isRefusing, !oldValue { self.dismissPrimaries(.diskShort) } }
    }
    private var primaries: [String: Kept] = [:]
    /// The directories of promoted replicas, by primary.
    private var opened: [String: String] = [:]
    /// The primaries whose replicas are being handed out or deleted. A new replica of the same generation would use the
    /// same directory.
    private var takingOut: Set<String> = []
    /// The stores that are still writing confirmed batches before their replicas are promoted.
    private var draining: [String: ReplicaStore] = [:]

    /// - Parameters:
    ///   - found: the replicas that an earlier process has stored.
    ///   - executor: runs the tasks that store replicas; nil for the default.
    init(
        loop: any EventLoop,
        directory: String?,
        found: [ReplicaGenerations],
        spaceMonitor: ReplicaSpaceMonitor,
        executor: (any TaskExecutor)? = nil,
        factory: StoredReplica.StorageFactory? = nil,
        logger: Logger,
        onCorruption: @escaping @Sendable (SQLiteStorage.Damage) -> Void = { _ in }
    ) {
        self.onCorruption = onCorruption
        self.loop = loop
        self.executor = executor
        self.factory = factory
        self.directory = directory
        self.spaceMonitor = spaceMonitor
        self.logger = logger
        self.add(found)
    }

    /// Takes over replicas of primaries that have none here.
    func add(_ found: [ReplicaGenerations]) {
        for replicas in found {
            self.primaries[replicas.primary] = Kept(replicas, epoch: 0, of: self)
        }
    }

    var stores: [ReplicaStore] { self.primaries.values.map(\.store) + self.draining.values }

    /// Sorted by primary.
    var status: [ReplicaStatus.HostedReplica] { self.stores.compactMap(\.status).sorted { $0.primary < $1.primary } }

    // MARK: Events

    /// A primary has opened a connection, and waits for this node to report its position.
    func onConnected(_ link: IncomingLink, from primary: String, epoch: UInt64) {
        // The primary reconnects at once.
        guard !self.takingOut.contains(primary) else { return link.close(.superseded) }
        let kept =
            self.primaries[primary]
            ?? Kept(
                ReplicaGenerations(of: primary, in: self.directory, opened: self.opened[primary]),
                epoch: epoch,
                of: self
            )
        self.primaries[primary] = kept
        let earlier = kept.link
        kept.link = link
        kept.linkEpoch = epoch
        kept.clock = PeerClock()
        earlier?.close(.superseded)
        // A replica that is no longer updated must also give up its space when this node needs it.
        if self.spaceMonitor.shortage != nil, !kept.receiver.isComplete, kept.store.replicatedPrimary?.epoch == epoch {
            kept.store.delete {}
        }
        // A new replica would only queue up behind the batches that a stalled disk has not written.
        let isStalled =
            self.directory != nil
            && self.loop.now - (kept.backlog.since ?? self.loop.now) >= ReplicaSender.Limits().silenceMax
        link.send(
            .replicated(
                kept.receiver.onConnected(
                    epoch: epoch,
                    shortage: isStalled || self.isRefusing ? .diskShort : self.spaceMonitor.shortage
                )
            )
        )
    }

    func onClosed(_ link: IncomingLink, from primary: String) {
        guard let kept = self.primaries[primary], kept.link === link else { return }
        kept.link = nil
    }

    /// A primary has sent its clocks.
    func onClocks(_ clocks: LinkClocks, own: LinkClocks, of primary: String) {
        self.primaries[primary]?.clock.onTold(clocks, own: own)
    }

    func onReplication(_ message: ReplicationMessage, from primary: String, by link: IncomingLink) throws(LinkError) {
        guard let kept = self.primaries[primary], kept.link === link else { return }
        kept.lastHeard = self.loop.now
        switch try kept.receiver.onMessage(message, shortage: self.spaceMonitor.shortage) {
        case .nothing: break
        case .response(let response): link.send(.replicated(response))
        case .apply(let batch):
            let bound = NIOLoopBound((self, kept), eventLoop: self.loop)
            let isComplete = kept.receiver.isComplete && kept.receiver.applied?.generation == batch.position.generation
            let number = kept.backlog.add(batch, isOfCompleteReplica: isComplete, now: self.loop.now)
            kept.store.apply(batch, epoch: kept.receiver.epoch, shift: kept.clock.shift) { refusal in
                bound.eventLoop.execute { bound.value.0.onApplied(batch, number, refusal, of: bound.value.1) }
            }
            self.confirmLate(kept)
        case .compare(let page):
            // Pages arrive at the primary's pace. Those that a slow disk must skip come again in the next pass.
            guard !kept.isComparing else { break }
            kept.isComparing = true
            let bound = NIOLoopBound(kept, eventLoop: self.loop)
            kept.store.compare(page, epoch: kept.receiver.epoch) { refusal in
                bound.eventLoop.execute {
                    let kept = bound.value
                    kept.isComparing = false
                    if refusal == .diskShort { kept.backlog.onWritten(.max) }
                    guard let refusal, let response = kept.receiver.onCompared(page, refusal) else { return }
                    kept.link?.send(.replicated(response))
                }
            }
        case .delete(let response):
            let bound = NIOLoopBound(kept, eventLoop: self.loop)
            kept.store.delete {
                // Respond only now that the space is free again.
                bound.eventLoop.execute { if let response { bound.value.link?.send(.replicated(response)) } }
            }
        }
    }

    /// Tells the primaries that this node accepts no more batches.
    func dismissPrimaries(_ refusal: ReplicaRefusal = .unwilling) {
        for kept in self.primaries.values {
            guard let link = kept.link else { continue }
            link.send(.replicated(kept.receiver.onFailed(refusal)))
        }
    }

    /// An idle primary sends no batch to refuse, so it is told of a full disk. Its replica is deleted when it
    /// reconnects.
    func onHeartbeat() {
        guard self.spaceMonitor.shortage == .diskShort else { return }
        for kept in self.primaries.values where kept.receiver.isComplete {
            kept.link?.send(.replicated(kept.receiver.onFailed(.diskShort)))
        }
    }

    // MARK: Promotion

    /// The processes of which this node has a complete replica.
    var replicatedPrimaries: [NodeID] { self.primaries.values.filter { !$0.isOutdated }.compactMap(\.store.replicatedPrimary) }

    /// Records when the primaries were last alive, which shows whether they have continued without their replicas.
    ///
    /// - Parameter lastHeard: when this process was last heard on the link for messages; nil if that is down.
    func notePrimaries(lastHeard: (NodeID) -> NIODeadline?) {
        for kept in self.primaries.values {
            let heard: NIODeadline? = kept.store.replicatedPrimary.flatMap(lastHeard)
            kept.lastHeardOnLink = heard ?? kept.lastHeardOnLink
        }
    }

    /// Whether a primary that has just died was replicating to this node until the end. A primary waits `silenceMax`
    /// for an unresponsive replica node before it continues without it.
    func wasFollowed(_ primary: String) -> Bool {
        guard let heard = self.primaries[primary]?.lastHeard else { return false }
        return self.loop.now - heard < ReplicaSender.Limits().silenceMax
    }

    /// A primary reports that another node has a replica of everything up to this batch.
    ///
    /// - Parameter goesOn: whether it has the sessions of its previous process, and continues that one's batch numbers.
    func noteOtherReplicaNode(of primary: NodeID, goesOn: Bool, _ batch: UInt64) {
        // While the primary is connected, the replica here is still being updated. The connection of an earlier process
        // does not count: after a power failure it can appear open for minutes.
        guard let kept = self.primaries[primary.name], kept.link == nil || kept.linkEpoch < primary.epoch,
            let process = kept.store.replicatedPrimary, process == primary || goesOn && process.epoch < primary.epoch,
            self.batch(of: primary.name) <= batch
        else { return }
        RecoveryBranch.supersededReplicaDeleted.mark()
        // Kept on disk, it would be promoted after a restart, with sessions and wills that are long obsolete.
        self.remove(kept, of: primary.name)
    }

    /// The last batch in the complete replica of a primary.
    func batch(of primary: String) -> UInt64 {
        self.primaries[primary].flatMap { $0.backlog.lastConfirmed ?? $0.store.completeHeader?.position.batch } ?? 0
    }

    /// Whether the complete replica may lack acknowledged changes: it was found at startup, it was being rebuilt, or
    /// its primary has continued without it.
    func isOld(_ primary: String) -> Bool {
        guard let kept: Kept = self.primaries[primary], let head: ReplicaHeader = kept.store.completeHeader else { return false }
        guard !head.isOld, kept.receiver.isComplete else { return true }
        guard let replicated: NIODeadline = kept.lastHeard, let alive: NIODeadline = kept.lastHeardOnLink else {
            return false
        }
        return alive - replicated > ReplicaSender.Limits().silenceMax
    }

    /// The primaries whose complete replicas contain a session for the client.
    func primaries(of clientID: String) -> [NodeID] {
        guard !self.primaries.isEmpty else { return [] }
        let client = StableHash.hash(clientID)
        return self.primaries.values.filter {
            !$0.isOutdated && ($0.store.completeClients?.contains(client) == true || $0.backlog.hasSession(of: client))
        }
        .compactMap(\.store.replicatedPrimary)
    }

    /// The clients that have sessions in the complete replica of a primary.
    func clients(of primary: String) -> ClientIndex { self.primaries[primary]?.store.completeClients ?? ClientIndex() }

    /// Hands out a primary's complete replica, which the caller promotes and then deletes. Further frames from that
    /// primary start a new replica.
    ///
    /// - Parameter done: called on the link loop.
    func takeOut(_ primary: String, _ done: @escaping (StoredReplica?) -> Void) {
        let isOld: Bool = self.isOld(primary)
        guard let kept = self.primaries.removeValue(forKey: primary) else { return done(nil) }
        kept.link?.close(.superseded)
        self.takingOut.insert(primary)
        self.draining[primary] = kept.store
        // These clients will be in the replica once the disk has caught up, so their claims must already wait for it.
        for client in kept.backlog.clients { kept.store.completeClients?.add(client) }
        let bound = NIOLoopBound((self, done), eventLoop: self.loop)
        kept.store.takeOut { [lastHeard = kept.lastHeard] replica in
            bound.eventLoop.execute {
                let (hostedReplicas, done) = bound.value
                hostedReplicas.takingOut.remove(primary)
                hostedReplicas.draining[primary] = nil
                hostedReplicas.opened[primary] = replica?.directory
                var dated: StoredReplica? = replica
                dated?.lastContact = lastHeard
                if isOld { dated?.markOld() }
                done(dated)
            }
        }
    }

    /// Deletes the replica of a primary whose sessions other nodes have adopted.
    func discard(_ primary: String) {
        guard let kept = self.primaries[primary], kept.link == nil else { return }
        kept.isOutdated = true
        kept.store.delete {}
    }

    /// A replica that was handed out has been deleted.
    func onDeleted(_ primary: String) {
        self.opened[primary] = nil
        if self.primaries[primary] == nil { ReplicaGenerations(of: primary, in: self.directory).removeEmptyFolder() }
    }

    func wasPromoted(_ primary: String) -> Bool { self.primaries[primary]?.store.completeHeader?.wasPromoted ?? false }

    /// Deletes outdated and incomplete replicas that their primaries will not replace.
    func removeUnusable(where isAbsent: (String) -> Bool) {
        for (primary, kept) in self.primaries
        where kept.link == nil && (kept.isOutdated || kept.store.replicatedPrimary == nil) && isAbsent(primary) {
            self.remove(kept, of: primary)
        }
    }

    private func remove(_ kept: Kept, of primary: String) {
        guard self.takingOut.insert(primary).inserted else { return }
        kept.isOutdated = true
        kept.link?.close(.superseded)
        let hostedReplicas: NIOLoopBound<HostedReplicas> = NIOLoopBound(self, eventLoop: self.loop)
        kept.store.delete {
            hostedReplicas.eventLoop.execute {
                hostedReplicas.value.takingOut.remove(primary)
                hostedReplicas.value.primaries.removeValue(forKey: primary)?.store.finish()
            }
        }
    }

    /// Confirms the batches that a stalled disk has not written in time.
    private func confirmLate(_ kept: Kept) {
        guard self.directory != nil else { return }
        if let batch = kept.backlog.takeLate(now: self.loop.now), let response = kept.receiver.onApplied(batch) {
            kept.link?.send(.replicated(response))
        }
        guard !kept.isTimerArmed, let due = kept.backlog.nextDue else { return }
        kept.isTimerArmed = true
        self.loop.assumeIsolated().scheduleTask(deadline: due) { [weak self] in
            kept.isTimerArmed = false
            self?.confirmLate(kept)
        }
    }

    private func scheduleSync(of kept: Kept) {
        guard self.directory != nil || self.factory != nil, !kept.isSyncPending else { return }
        kept.isSyncPending = true
        let bound = NIOLoopBound(kept, eventLoop: self.loop)
        self.loop.scheduleTask(in: Self.syncDelay) {
            bound.value.store.sync { hasSucceeded in
                bound.eventLoop.execute {
                    let kept: Kept = bound.value
                    kept.isSyncPending = false
                    if !hasSucceeded { kept.link?.send(.replicated(kept.receiver.onFailed(.diskShort))) }
                }
            }
        }
    }

    private func onApplied(_ batch: ReplicaReceiver.Batch, _ number: UInt64, _ refusal: ReplicaRefusal?, of kept: Kept) {
        defer { self.confirmLate(kept) }
        if refusal == nil { self.scheduleSync(of: kept) }
        // After a failure, the store does not report the following batches.
        if kept.backlog.onWritten(refusal == nil ? number : .max) { return }
        let response = refusal.map { kept.receiver.onFailed($0) } ?? kept.receiver.onApplied(batch)
        if kept.receiver.isComplete { kept.isOutdated = false }
        if let response { kept.link?.send(.replicated(response)) }
    }
}

@available(*, unavailable)
extension HostedReplicas: Sendable {}
