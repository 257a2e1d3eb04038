import DunlinClusterCore
import LocalBroker
import Logging
import NIOCore

/// The replicas that this node holds for other nodes. `ReplicaReceiver` decides what to do with each batch, and
/// `ReplicaStore` stores it.
///
/// Owned by the link loop.
final class HostedReplicas: ReplicationLaneReceiver {
    private final class Entry {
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
            let newest = replicas.newest.flatMap { $0.wasRepaired ? nil : $0.header }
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

    /// How long after a write the sync begins. It leaves time for the sync to finish within a second of the write.
    private static let syncDelay: TimeAmount = .milliseconds(750)

    private let loop: any EventLoop
    /// The parent of each primary's directory; nil if replicas are in memory.
    let directory: String?
    private let logger: Logger
    private let executor: (any TaskExecutor)?
    private let factory: StoredReplica.StorageFactory?
    private let onCorruption: @Sendable (SQLiteStorage.Corruption) -> Void
    var spaceMonitor: ReplicaSpaceMonitor
    /// This node's own storage is failing, so primaries must not rely on it.
    var isRefusing: Bool = false {
        didSet { if self.isRefusing, !oldValue { self.dismissPrimaries(.diskShort) } }
    }
    private var primaries: [String: Entry] = [:]
    /// The directories of promoted replicas, by primary.
    private var promoted: [String: String] = [:]
    /// The primaries whose replicas are being handed out or deleted. A new replica of the same generation would use the
    /// same directory.
    private var detaching: Set<String> = []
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
        onCorruption: @escaping @Sendable (SQLiteStorage.Corruption) -> Void = { _ in }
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

    /// Adds replicas that are already stored. This node must not yet hold a replica for any of their primaries.
    func add(_ found: [ReplicaGenerations]) {
        for replicas in found {
            self.primaries[replicas.primary] = Entry(replicas, epoch: 0, of: self)
        }
    }

    var stores: [ReplicaStore] { self.primaries.values.map(\.store) + self.draining.values }

    /// Sorted by primary.
    var status: [ReplicaStatus.HostedReplica] { self.stores.compactMap(\.status).sorted { $0.primary < $1.primary } }

    // MARK: Events

    /// A primary has opened a connection, and waits for this node to report its position.
    func onConnected(_ link: IncomingLink, from primary: String, epoch: UInt64) {
        // Refuse the connection while the primary's replica is being detached. The primary reconnects at once.
        guard !self.detaching.contains(primary) else { return link.close(.superseded) }
        let entry =
            self.primaries[primary]
            ?? Entry(
                ReplicaGenerations(of: primary, in: self.directory, promoted: self.promoted[primary]),
                epoch: epoch,
                of: self
            )
        self.primaries[primary] = entry
        let earlier = entry.link
        entry.link = link
        entry.linkEpoch = epoch
        entry.clock = PeerClock()
        earlier?.close(.superseded)
        // A replica that is no longer updated must also give up its space when this node needs it.
        if self.spaceMonitor.shortage != nil, !entry.receiver.isComplete, entry.store.replicatedPrimary?.epoch == epoch
        {
            entry.store.delete {}
        }
        // A new replica would only queue up behind the batches that a stalled disk has not written.
        let isStalled =
            self.directory != nil
            && self.loop.now - (entry.backlog.since ?? self.loop.now) >= ReplicaSender.Limits().responseTimeout
        link.send(
            .replicated(
                entry.receiver.onConnected(
                    epoch: epoch,
                    shortage: isStalled || self.isRefusing ? .diskShort : self.spaceMonitor.shortage
                )
            )
        )
    }

    func onClosed(_ link: IncomingLink, from primary: String) {
        guard let entry = self.primaries[primary], entry.link === link else { return }
        entry.link = nil
    }

    /// A primary has sent its clocks.
    func onClocks(_ clocks: LinkClocks, own: LinkClocks, of primary: String) {
        self.primaries[primary]?.clock.onReported(clocks, own: own)
    }

    func onReplication(_ message: ReplicationMessage, from primary: String, by link: IncomingLink) throws(LinkError) {
        guard let entry = self.primaries[primary], entry.link === link else { return }
        entry.lastHeard = self.loop.now
        switch try entry.receiver.onMessage(message, shortage: self.spaceMonitor.shortage) {
        case .nothing: break
        case .response(let response): link.send(.replicated(response))
        case .apply(let batch):
            let bound = NIOLoopBound((self, entry), eventLoop: self.loop)
            let isComplete =
                entry.receiver.isComplete && entry.receiver.applied?.generation == batch.position.generation
            let number = entry.backlog.add(batch, isOfCompleteReplica: isComplete, now: self.loop.now)
            entry.store.apply(batch, epoch: entry.receiver.epoch, shift: entry.clock.shift) { refusal in
                bound.eventLoop.execute { bound.value.0.onApplied(batch, number, refusal, of: bound.value.1) }
            }
            self.confirmLate(entry)
        case .compare(let page):
            // Skip the page if a slow disk is still comparing the previous one. The next pass covers the skipped keys.
            guard !entry.isComparing else { break }
            entry.isComparing = true
            let bound = NIOLoopBound(entry, eventLoop: self.loop)
            entry.store.compare(page, epoch: entry.receiver.epoch) { refusal in
                bound.eventLoop.execute {
                    let entry = bound.value
                    entry.isComparing = false
                    if refusal == .diskShort { entry.backlog.onWritten(.max) }
                    guard let refusal, let response = entry.receiver.onCompared(page, refusal) else { return }
                    entry.link?.send(.replicated(response))
                }
            }
        case .delete(let response):
            let bound = NIOLoopBound(entry, eventLoop: self.loop)
            entry.store.delete {
                // Respond only now that the space is free again.
                bound.eventLoop.execute { if let response { bound.value.link?.send(.replicated(response)) } }
            }
        }
    }

    /// Tells the primaries that this node accepts no more batches.
    func dismissPrimaries(_ refusal: ReplicaRefusal = .unwilling) {
        for entry in self.primaries.values {
            guard let link = entry.link else { continue }
            link.send(.replicated(entry.receiver.onFailed(refusal)))
        }
    }

    /// Tells the primaries if the disk is nearly full, because an idle primary sends no batch that could be refused.
    /// Each replica is deleted when its primary reconnects.
    func onHeartbeat() {
        guard self.spaceMonitor.shortage == .diskShort else { return }
        for entry in self.primaries.values where entry.receiver.isComplete {
            entry.link?.send(.replicated(entry.receiver.onFailed(.diskShort)))
        }
    }

    // MARK: Promotion

    /// The processes of which this node has a complete replica.
    var replicatedPrimaries: [NodeID] {
        self.primaries.values.filter { !$0.isOutdated }.compactMap(\.store.replicatedPrimary)
    }

    /// The most sessions that promoting one replica would add to this node.
    ///
    /// After a stall or a restart, a replica can have sessions that this node has too. Their number is estimated from a
    /// sample, which is exact if the replica has all of this node's sessions or none.
    func adoptableSessions(besides own: () -> (count: Int, clients: [UInt64])) -> Int {
        let replicas: [ClientIndex] = self.primaries.values.filter { !$0.isOutdated }
            .compactMap(\.store.completeClients).filter { $0.count > 0 }
        guard !replicas.isEmpty else { return 0 }
        let (count, sample): (Int, [UInt64]) = own()
        return replicas.map { max(0, $0.count - count * sample.count(where: $0.contains) / max(1, sample.count)) }.max()
            ?? 0
    }

    /// Records when the primaries were last alive, which shows whether they have continued without their replicas.
    ///
    /// - Parameter lastHeard: when this process was last heard on the link for messages; nil if that is down.
    func notePrimaries(lastHeard: (NodeID) -> NIODeadline?) {
        for entry in self.primaries.values {
            let heard: NIODeadline? = entry.store.replicatedPrimary.flatMap(lastHeard)
            entry.lastHeardOnLink = heard ?? entry.lastHeardOnLink
        }
    }

    /// Whether a primary that has just died was replicating to this node until the end. A primary waits
    /// `responseTimeout` for an unresponsive replica node before it continues without it.
    func wasReplicatingRecently(_ primary: String) -> Bool {
        guard let heard = self.primaries[primary]?.lastHeard else { return false }
        return self.loop.now - heard < ReplicaSender.Limits().responseTimeout
    }

    /// A primary reports that another node has a replica of everything up to this batch.
    ///
    /// - Parameter resumesSessions: whether the primary has the sessions of its previous process, and continues the
    ///   batch numbers of that process.
    func noteOtherReplicaNode(of primary: NodeID, resumesSessions: Bool, _ batch: UInt64) {
        // While the primary is connected, the replica here is still being updated. The connection of an earlier process
        // does not count: after a power failure it can appear open for minutes.
        guard let entry = self.primaries[primary.name], entry.link == nil || entry.linkEpoch < primary.epoch,
            let process = entry.store.replicatedPrimary,
            process == primary || resumesSessions && process.epoch < primary.epoch,
            self.batch(of: primary.name) <= batch
        else { return }
        RecoveryBranch.supersededReplicaDeleted.mark()
        // If the replica stayed on disk, it would be promoted after a restart, with sessions and wills that are long
        // obsolete.
        self.remove(entry, of: primary.name)
    }

    /// The last batch in the complete replica of a primary.
    func batch(of primary: String) -> UInt64 {
        self.primaries[primary].flatMap { $0.backlog.lastConfirmed ?? $0.store.completeHeader?.position.batch } ?? 0
    }

    /// Whether the complete replica may lack acknowledged changes: it was found at startup, it was being rebuilt, or
    /// its primary has continued without it.
    func mayBeStale(_ primary: String) -> Bool {
        guard let entry: Entry = self.primaries[primary], let header: ReplicaHeader = entry.store.completeHeader else {
            return false
        }
        guard !header.mayBeStale, entry.receiver.isComplete else { return true }
        guard let replicated: NIODeadline = entry.lastHeard, let alive: NIODeadline = entry.lastHeardOnLink else {
            return false
        }
        return alive - replicated > ReplicaSender.Limits().responseTimeout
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
    func detach(_ primary: String, _ done: @escaping (StoredReplica?) -> Void) {
        let mayBeStale: Bool = self.mayBeStale(primary)
        guard let entry = self.primaries.removeValue(forKey: primary) else { return done(nil) }
        entry.link?.close(.superseded)
        self.detaching.insert(primary)
        self.draining[primary] = entry.store
        // These clients will be in the replica once the disk has caught up, so their claims must already wait for it.
        for client in entry.backlog.clients { entry.store.completeClients?.add(client) }
        let bound = NIOLoopBound((self, done), eventLoop: self.loop)
        entry.store.detach { [lastHeard = entry.lastHeard] replica in
            bound.eventLoop.execute {
                let (hostedReplicas, done) = bound.value
                hostedReplicas.detaching.remove(primary)
                hostedReplicas.draining[primary] = nil
                hostedReplicas.promoted[primary] = replica?.directory
                var dated: StoredReplica? = replica
                dated?.lastContact = lastHeard
                if mayBeStale { dated?.markStale() }
                done(dated)
            }
        }
    }

    /// Deletes the replica of a primary whose sessions other nodes have adopted.
    func discard(_ primary: String) {
        guard let entry = self.primaries[primary], entry.link == nil else { return }
        entry.isOutdated = true
        entry.store.delete {}
    }

    /// A replica that was handed out has been deleted.
    func onDeleted(_ primary: String) {
        self.promoted[primary] = nil
        if self.primaries[primary] == nil { ReplicaGenerations(of: primary, in: self.directory).removeEmptyFolder() }
    }

    func wasPromoted(_ primary: String) -> Bool { self.primaries[primary]?.store.completeHeader?.wasPromoted ?? false }

    /// Deletes outdated and incomplete replicas that their primaries will not replace.
    func removeUnusable(where isAbsent: (String) -> Bool) {
        for (primary, entry) in self.primaries
        where entry.link == nil && (entry.isOutdated || entry.store.replicatedPrimary == nil) && isAbsent(primary) {
            self.remove(entry, of: primary)
        }
    }

    private func remove(_ entry: Entry, of primary: String) {
        guard self.detaching.insert(primary).inserted else { return }
        entry.isOutdated = true
        entry.link?.close(.superseded)
        let hostedReplicas: NIOLoopBound<HostedReplicas> = NIOLoopBound(self, eventLoop: self.loop)
        entry.store.delete {
            hostedReplicas.eventLoop.execute {
                hostedReplicas.value.detaching.remove(primary)
                hostedReplicas.value.primaries.removeValue(forKey: primary)?.store.finish()
            }
        }
    }

    /// Confirms the batches that a stalled disk has not written in time.
    private func confirmLate(_ entry: Entry) {
        guard self.directory != nil else { return }
        if let batch = entry.backlog.takeLate(now: self.loop.now), let response = entry.receiver.onApplied(batch) {
            entry.link?.send(.replicated(response))
        }
        guard !entry.isTimerArmed, let due = entry.backlog.nextDue else { return }
        entry.isTimerArmed = true
        self.loop.assumeIsolated().scheduleTask(deadline: due) { [weak self] in
            entry.isTimerArmed = false
            self?.confirmLate(entry)
        }
    }

    private func scheduleSync(of entry: Entry) {
        guard self.directory != nil || self.factory != nil, !entry.isSyncPending else { return }
        entry.isSyncPending = true
        let bound = NIOLoopBound(entry, eventLoop: self.loop)
        self.loop.scheduleTask(in: Self.syncDelay) {
            bound.value.store.sync { hasSucceeded in
                bound.eventLoop.execute {
                    let entry: Entry = bound.value
                    entry.isSyncPending = false
                    if !hasSucceeded { entry.link?.send(.replicated(entry.receiver.onFailed(.diskShort))) }
                }
            }
        }
    }

    private func onApplied(
        _ batch: ReplicaReceiver.Batch,
        _ number: UInt64,
        _ refusal: ReplicaRefusal?,
        of entry: Entry
    ) {
        defer { self.confirmLate(entry) }
        if refusal == nil { self.scheduleSync(of: entry) }
        // After a failure, the store does not report the following batches.
        if entry.backlog.onWritten(refusal == nil ? number : .max) { return }
        let response = refusal.map { entry.receiver.onFailed($0) } ?? entry.receiver.onApplied(batch)
        if entry.receiver.isComplete { entry.isOutdated = false }
        if let response { entry.link?.send(.replicated(response)) }
    }
}

@available(*, unavailable)
extension HostedReplicas: Sendable {}
