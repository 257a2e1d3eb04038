import DunlinClusterCore
import LocalBroker
import NIOCore
import Synchronization

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

/// A promoted replica: a broker with the sessions of a failed node, in the process of its replica node.
///
/// Peers treat it as another node. They send it their backlogs for the primary, and claim its sessions when the clients
/// reconnect. `PromotionShell` describes the whole failover.
///
/// The broker itself knows that it is temporary (`BrokerConfiguration.promotion`). It uses its host's access rules and
/// bridges, leaves making room and moving jobs to the adopting node, keeps its delivery histories, and can postpone
/// wills.
final class PromotedReplica: Sendable {
    /// A member with which the promoted replica must link.
    struct Member: Hashable, Sendable {
        var node: NodeID
        var address: SocketAddress
    }

    /// What the host knows of the cluster. A promoted replica takes no part in gossip.
    struct View: Sendable {
        var members: Set<Member>
        /// The absent members that may be alive. All other absent members are dead.
        var unresponsive: Set<String>
        /// The completed failovers, and those in progress.
        var failoverRecords: [String: LinkHello.FailoverRecord]
        var activePromotions: [NodeID: LinkHello.FailoverRecord]
        var wantsSeveralReplicas: Bool = false
        var processOrders: [String: ProcessOrder]
        /// The host's current credentials, which may have been rotated or renewed since it started.
        var credentials: LinkCredentials
        /// The nodes and promoted replicas that may have sessions, but that the host cannot reach.
        var gaps: Set<SegmentProgress.Gap>
    }

    /// How long a promoted replica waits for the other nodes' subscriptions before it responds to claims.
    static let syncTimeMax = TimeAmount.seconds(1)
    /// Replaces `syncTimeMax` if the promoted replica has wills. A member links with the replica only after declaring
    /// the primary dead, and that member's subscribers would otherwise miss the wills. This time plus the will
    /// barrier's is shorter than the time for which claims wait for a promoted replica.
    static let syncTimeMaxForWills = TimeAmount.seconds(3)
    /// How long adoption waits for all members to link with the promoted replica. Each member does so once it has
    /// declared the primary dead.
    private static let agreementTimeMax: TimeAmount = .seconds(5)
    /// The limit for one round of handing over sessions. Rounds are repeated until no session is left.
    private static let roundTimeMax = TimeAmount.minutes(1)
    private static let pause = TimeAmount.milliseconds(50)

    let notice: PromotionNotice
    private let broker: Broker
    private let cluster: ClusterService
    private let clients: ClientIndex
    /// The directory of the replica's storage; nil if the storage is in memory.
    private let directory: String?
    /// The tasks that use the replica's event loop; nil once the replica is stopping. The loop ends with the broker,
    /// and nothing may be submitted to it afterwards.
    private let tasks = Mutex<[Task<Void, Never>]?>([])
    private let recoveredSessions: Atomic<Int> = Atomic(0)

    /// - Parameters:
    ///   - replica: the replica from which the broker was created.
    ///   - isPrimaryDead: the primary counts as dead, and not merely unreachable.
    init(_ replica: StoredReplica, broker: Broker, cluster: ClusterService, isPrimaryDead: Bool) {
        self.broker = broker
        self.cluster = cluster
        self.clients = replica.clients
        self.directory = replica.directory
        self.notice = PromotionNotice(
            primary: replica.header.process,
            node: NodeID(name: broker.identity.name, epoch: broker.identity.bootEpoch),
            port: UInt16(clamping: cluster.linkPort),
            batch: replica.header.isUnverified ? 0 : replica.header.position.batch,
            mayBeStale: replica.header.mayBeStale,
            isPrimaryDead: isPrimaryDead
        )
    }

    /// How many sessions are left.
    var sessionCount: Int { self.broker.sessionCount }

    /// How many clients had a session in the replica when it began to serve.
    var recoveredSessionCount: Int { self.recoveredSessions.load(ordering: .relaxed) }

    /// Returns the name of a promoted replica, in a form that no member's name has by accident. The name depends on the
    /// host, because two nodes may promote replicas of the same process during a network partition. It does not change
    /// if the host restarts.
    static func name(of primary: NodeID, at host: String) -> String {
        let suffix = "~" + String(primary.epoch, radix: 36) + Self.suffix(ofHost: host)
        var name = primary.name
        while name.utf8.count + suffix.utf8.count > 255 { name.removeLast() }
        return name + suffix
    }

    /// Whether the name is that of a promoted replica in the process of `host`.
    static func isHosted(_ name: String, by host: String) -> Bool { name.hasSuffix(Self.suffix(ofHost: host)) }

    private static func suffix(ofHost host: String) -> String {
        var host = host
        let hash = UInt32(truncatingIfNeeded: host.withUTF8 { StableHash.hash(UnsafeRawBufferPointer($0)) })
        return "~" + String(hash, radix: 36)
    }

    /// Begins to link with the members. Claims for the replica's clients wait until `serve`.
    func begin(with view: View) {
        self.cluster.holdClaims(for: self.clients)
        self.follow(view)
    }

    func follow(_ view: View) {
        self.tasks.withLock { if $0 != nil { self.cluster.follow(view, for: self.notice.primary) } }
    }

    /// Starts a task that `stop` cancels and awaits. Returns nil if `stop` has already been called.
    @discardableResult
    func start(on executor: (any TaskExecutor)?, _ work: @escaping @Sendable () async -> Void) -> Task<Void, Never>? {
        self.tasks.withLock { tasks in
            guard tasks != nil else { return nil }
            let task = Task(executorPreference: executor) { await work() }
            tasks?.append(task)
            return task
        }
    }

    /// Publishes the wills that are due, and then hands sessions to the nodes that claim them.
    func serve() async {
        let (hasWills, sessions) =
            await self.cluster.run { [broker] in (broker.hasWills, broker.clientSessionCount) } ?? (false, 0)
        self.recoveredSessions.store(sessions, ordering: .relaxed)
        let isInSync: Bool = await self.cluster.firstSync(
            within: hasWills ? Self.syncTimeMaxForWills : Self.syncTimeMax
        )
        // An old replica may lack subscribers that are only on its primary's disk.
        if !isInSync || self.notice.mayBeStale {
            await self.cluster.run { [cluster] in
                cluster.state.value.failover.outbox?.publishedWills?.onRoutesLacking()
            }
        }
        // A cancelled task means that the promoted replica is stopping. Without links, its wills would reach no
        // subscriber.
        guard !Task.isCancelled else { return }
        if self.notice.isPrimaryDead {
            await self.releaseWills()
        } else if hasWills {
            await self.cluster.run { [broker] in broker.publishOrphanedWills() }
        }
        await self.cluster.releaseClaims()
    }

    /// The primary has now been proven dead, so its sessions' wills and expiry are no longer postponed.
    func confirmDeath() async {
        guard !self.notice.isPrimaryDead, !Task.isCancelled else { return }
        self.broker.onProvenDead(bootEpoch: self.notice.primary.epoch)
        await self.releaseWills()
    }

    /// Publishes the primary's wills and releases withheld share group messages. Any broker does so when it begins to
    /// accept clients, but this one has no listeners.
    private func releaseWills() async { await self.broker.acceptClients() }

    /// Hands all sessions and the outbox to the replica's host. Returns when nothing is left, or the task is cancelled.
    func handOffAll(to node: String, _ host: NIOLoopBound<FailoverCoordinator>) async {
        if !self.notice.isPrimaryDead { await self.cluster.wait(atMost: Self.agreementTimeMax) { $0.hub.isInSync } }
        while !Task.isCancelled {
            let (_, left) = await self.cluster.handOffSessions(to: [node], within: Self.roundTimeMax)
            guard left == 0 else { continue }
            // Lagging peers may still send backlogs that the promoted replica must forward.
            let isIdle: Bool = await self.cluster.isIdle
            if await self.cluster.moveOutbox(to: host), isIdle { return }
            guard await self.cluster.pause(for: Self.pause) else { return }
        }
    }

    /// Closes the storage without deleting it.
    ///
    /// - Returns: how many messages the replica has stored for its sessions since its promotion.
    @discardableResult
    func stop() async -> UInt64 {
        let tasks = self.tasks.withLock { $0.take() } ?? []
        for task in tasks { task.cancel() }
        await self.cluster.stop()
        for task in tasks { await task.value }
        let stored: UInt64? = await self.cluster.run { [broker, cluster] in
            broker.storedMessageCount - (cluster.state.value.failover.outbox?.publishedWills?.storedCount ?? 0)
        }
        await self.broker.stopAndRelease()
        return stored ?? 0
    }

    func deleteStorage() {
        // Files that cannot be deleted now are deleted when the next replica is complete.
        if let directory = self.directory { try? FileManager.default.removeItem(atPath: directory) }
    }
}

extension ClusterService {
    /// Updates a promoted replica's members from its host's view, in place of gossip.
    fileprivate func follow(_ view: PromotedReplica.View, for primary: NodeID) {
        self.loop.execute {
            let hub = self.state.value.hub
            let failover: FailoverCoordinator = self.state.value.failover
            failover.replacedPrimary = primary
            failover.core.failoverRecords = view.failoverRecords
            failover.core.promoting = view.activePromotions
            failover.core.processOrders = view.processOrders
            hub.credentials = view.credentials
            let ownGaps: Set<SegmentProgress.Gap> = [
                .promotion(primary), .member(primary.name), .recoveredMember(primary.name),
                .member(hub.configuration.name),
            ]
            if !view.gaps.isSubset(of: ownGaps) { failover.outbox?.publishedWills?.onRoutesLacking() }
            failover.wantsSeveralReplicas = view.wantsSeveralReplicas
            let names = Set(view.members.map(\.node.name))
            for peer in hub.peers.values where !names.contains(peer.name) && !failover.isPromotedReplica(peer.name) {
                hub.memberDeparted(name: peer.name, epoch: peer.epoch)
            }
            for (name, absent) in hub.absentPeers
            where absent.isUnresponsive && !names.contains(name) && !view.unresponsive.contains(name)
                && !failover.isPromotedReplica(name)
            {
                failover.confirmDeath(of: NodeID(name: name, epoch: absent.epoch))
            }
            for member in view.members.sorted(by: { $0.node < $1.node }) {
                hub.memberAlive(name: member.node.name, epoch: member.node.epoch, address: member.address)
            }
        }
    }

    /// Runs `body` on the link loop. Returns nil if the loop has shut down, in which case `submit` would never
    /// complete.
    @discardableResult
    func run<Value: Sendable>(
        in time: TimeAmount = .zero,
        _ body: @escaping @Sendable () -> Value
    ) async -> Value? {
        try? await self.loop.scheduleTask(in: time, body).futureResult.get()
    }

    /// Whether no session is migrating to or from this node, and all wills have been delivered.
    fileprivate var isIdle: Bool {
        get async {
            await self.run {
                guard let migrations = self.state.value.migrations else { return true }
                return migrations.isIdle && migrations.willBarrier?.isPassed() != false
            } ?? true
        }
    }

    /// Returns whether the host has the whole outbox.
    fileprivate func moveOutbox(to host: NIOLoopBound<FailoverCoordinator>) async -> Bool {
        await self.run {
            let links: Links = self.state.value
            if links.outboxTransfer == nil, let outbox: OutboxCoordinator = links.failover.outbox {
                let queues: [OutboxQueue] = [outbox.queue, outbox.publishedWills?.queue].compactMap { $0 }
                links.outboxTransfer = OutboxTransfer(from: queues, of: self.broker, to: host)
            }
            return links.outboxTransfer?.advance() ?? true
        } ?? true
    }

    /// Returns false if the links' loop is gone.
    fileprivate func pause(for time: TimeAmount) async -> Bool { await self.run(in: time) {} != nil }

    fileprivate func holdClaims(for clients: ClientIndex) {
        self.loop.execute { self.state.value.migrations?.actAsPromotedReplica(for: clients) }
    }

    fileprivate func releaseClaims() async {
        await self.run { self.state.value.migrations?.releaseClaims() }
    }
}
