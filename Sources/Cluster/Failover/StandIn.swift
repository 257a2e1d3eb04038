import DunlinClusterCore
import LocalBroker
import NIOCore
import Synchronization

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

/// A broker with the sessions of a dead node, in the process of the node that had a copy of them.
///
/// To other nodes it is one more node: they send it what they have kept for the dead one, and claim its sessions when the
/// clients connect to them. So nothing is special about these sessions.
final class StandIn: Sendable {
    /// A member that it has to be linked with.
    struct Member: Hashable, Sendable {
        var node: NodeID
        var address: SocketAddress
    }

    /// What its host knows of the cluster. It has no ring to learn that from.
    struct View: Sendable {
        var members: Set<Member>
        /// Members that are gone and may be alive. Others that are gone are dead.
        var silent: Set<String>
        /// Whose sessions have been taken over, and whose are being taken over.
        var successors: [String: LinkHello.Successor]
        var open: [NodeID: LinkHello.Successor]
        var wantsSeveralReplicas: Bool = false
        var processOrders: [String: ProcessOrder]
        /// The host's current ones, which may have been rotated or renewed since it started.
        var credentials: LinkCredentials
        /// Where sessions may be that the host cannot reach.
        var gaps: Set<SegmentProgress.Gap>
    }

    /// How long it waits for other nodes' subscriptions before it publishes wills and gives sessions out.
    private static let syncTimeMax = TimeAmount.seconds(1)
    /// The same if it has wills. A member links with it only once that has declared the owner dead too, and its subscribers
    /// would miss them. With the barrier this stays below the time that claims wait for a stand-in.
    private static let syncTimeMaxForWills = TimeAmount.seconds(3)
    /// How long adoption waits for all members to link with it, which each does once it has declared the primary dead.
    private static let agreementTimeMax: TimeAmount = .seconds(5)
    /// Another round of giving sessions away follows until none is left.
    private static let roundTimeMax = TimeAmount.minutes(1)
    private static let pause = TimeAmount.milliseconds(50)

    let notice: StandInNotice
    private let broker: Broker
    private let cluster: ClusterService
    private let clients: ClientIndex
    /// Where its storage is; nil for memory.
    private let directory: String?
    /// The tasks that use its event loop; nil once it stops. The loop ends with its broker, and must not be given anything after that.
    private let tasks = Mutex<[Task<Void, Never>]?>([])

    /// - Parameters:
    ///   - copy: what the broker was made from.
    ///   - isOwnerDead: that is certain, and not only likely.
    init(_ copy: StoredCopy, broker: Broker, cluster: ClusterService, isOwnerDead: Bool) {
        self.broker = broker
        self.cluster = cluster
        self.clients = copy.clients
        self.directory = copy.directory
        self.notice = StandInNotice(
            owner: copy.head.process,
            node: NodeID(name: broker.identity.name, epoch: broker.identity.bootEpoch),
            port: UInt16(clamping: cluster.linkPort),
            batch: copy.head.isUnverified ? 0 : copy.head.position.batch,
            isOld: copy.head.isOld,
            isOwnerDead: isOwnerDead
        )
    }

    /// How many sessions are left.
    var sessionCount: Int { self.broker.sessionCount }

    /// No member has such a name by accident. Where a network is broken two nodes may open copies of the same process, and
    /// their names differ. After a restart of the host it is the same again.
    static func name(of owner: NodeID, at host: String) -> String {
        let suffix = "~" + String(owner.epoch, radix: 36) + Self.suffix(ofHost: host)
        var name = owner.name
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

    /// Begins to take part. Until `serve`, other nodes' claims for its clients wait.
    func begin(with view: View) {
        self.cluster.standIn(for: self.clients)
        self.follow(view)
    }

    func follow(_ view: View) {
        self.tasks.withLock { if $0 != nil { self.cluster.follow(view, for: self.notice.owner) } }
    }

    /// Begins work that `stop` cancels and waits for; nil if it has been called already.
    @discardableResult
    func start(on executor: (any TaskExecutor)?, _ work: @escaping @Sendable () async -> Void) -> Task<Void, Never>? {
        self.tasks.withLock { tasks in
            guard tasks != nil else { return nil }
            let task = Task(executorPreference: executor) { await work() }
            tasks?.append(task)
            return task
        }
    }

    /// Publishes the wills that are due, and then gives sessions to the nodes that claim them.
    func serve() async {
        let hasWills = await self.cluster.run { [broker] in broker.hasWills } == true
        let isInSync: Bool = await self.cluster.firstSync(
            within: hasWills ? Self.syncTimeMaxForWills : Self.syncTimeMax
        )
        // An old replica may lack subscribers that are only on its primary's disk.
        if !isInSync || self.notice.isOld {
            await self.cluster.run { [cluster] in cluster.state.value.failover.hasLackedRoutes = true }
        }
        // Without links the wills would reach nobody.
        guard !Task.isCancelled else { return }
        if self.notice.isOwnerDead {
            await self.broker.acceptClients()
        } else if hasWills {
            await self.cluster.run { [broker] in broker.publishOrphanedWills() }
        }
        await self.cluster.releaseClaims()
    }

    /// The primary is proven dead after all, so nothing is postponed any longer.
    func confirmDeath() async {
        guard !self.notice.isOwnerDead, !Task.isCancelled else { return }
        self.broker.onProvenDead(bootEpoch: self.notice.owner.epoch)
        await self.broker.acceptClients()
    }

    /// Gives all sessions and the outbox to its host. Returns when none is left, or the task is cancelled.
    func giveAll(to node: String, _ host: NIOLoopBound<FailoverCoordinator>) async {
        if !self.notice.isOwnerDead { await self.cluster.wait(atMost: Self.agreementTimeMax) { $0.hub.isInStep } }
        while !Task.isCancelled {
            let (_, left) = await self.cluster.giveSessionsAway(to: [node], within: Self.roundTimeMax)
            guard left == 0 else { continue }
            // Nodes that were out of reach may still send something, which it has to pass on.
            let isIdle: Bool = await self.cluster.isIdle
            if await self.cluster.moveOutbox(to: host), isIdle { return }
            guard await self.cluster.pause(for: Self.pause) else { return }
        }
    }

    /// Closes the storage without deleting it.
    ///
    /// - Returns: how many messages it has stored since its promotion.
    @discardableResult
    func stop() async -> UInt64 {
        let tasks = self.tasks.withLock { $0.take() } ?? []
        for task in tasks { task.cancel() }
        await self.cluster.stop()
        for task in tasks { await task.value }
        let stored: UInt64? = await self.cluster.run { [broker] in broker.storedMessageCount }
        await self.broker.stopAndRelease()
        return stored ?? 0
    }

    func deleteStorage() {
        // What cannot be deleted is deleted with the next copy.
        if let directory = self.directory { try? FileManager.default.removeItem(atPath: directory) }
    }
}

extension ClusterService {
    /// Has the links follow a list of members, where there is no ring.
    fileprivate func follow(_ view: StandIn.View, for owner: NodeID) {
        self.loop.execute {
            let hub = self.state.value.hub
            let failover: FailoverCoordinator = self.state.value.failover
            failover.standsInFor = owner
            failover.core.successors = view.successors
            failover.core.opening = view.open
            failover.core.processOrders = view.processOrders
            hub.credentials = view.credentials
            let ownGaps: Set<SegmentProgress.Gap> = [
                .promotion(owner), .member(owner.name), .recoveredMember(owner.name), .member(hub.configuration.name),
            ]
            if !view.gaps.isSubset(of: ownGaps) { failover.hasLackedRoutes = true }
            failover.wantsSeveralReplicas = view.wantsSeveralReplicas
            let names = Set(view.members.map(\.node.name))
            for peer in hub.peers.values where !names.contains(peer.name) && !failover.isStandIn(peer.name) {
                hub.memberGone(name: peer.name, epoch: peer.epoch)
            }
            for (name, gone) in hub.gone
            where gone.isSilent && !names.contains(name) && !view.silent.contains(name) && !failover.isStandIn(name) {
                failover.confirmDeath(of: NodeID(name: name, epoch: gone.epoch))
            }
            for member in view.members.sorted(by: { $0.node < $1.node }) {
                hub.memberAlive(name: member.node.name, epoch: member.node.epoch, address: member.address)
            }
        }
    }

    /// Runs something on the links' loop. Returns nil if that is gone: what is submitted to it then never ends.
    @discardableResult
    func run<Value: Sendable>(
        in time: TimeAmount = .zero,
        _ body: @escaping @Sendable () -> Value
    ) async -> Value? {
        try? await self.loop.scheduleTask(in: time, body).futureResult.get()
    }

    /// Whether no session is on its way to this node or from it, and no will.
    fileprivate var isIdle: Bool {
        get async {
            await self.run {
                guard let takeover = self.state.value.takeover else { return true }
                return takeover.isIdle && takeover.willBarrier?.isPassed() != false
            } ?? true
        }
    }

    /// Returns whether the host has the whole outbox.
    fileprivate func moveOutbox(to host: NIOLoopBound<FailoverCoordinator>) async -> Bool {
        await self.run {
            let links: Links = self.state.value
            if links.outboxTransfer == nil, let queue: OutboxQueue = links.failover.outbox?.queue {
                links.outboxTransfer = OutboxTransfer(from: queue, of: self.broker, to: host)
            }
            return links.outboxTransfer?.advance(redirectsWills: links.failover.hasLackedRoutes) ?? true
        } ?? true
    }

    /// Returns false if the links' loop is gone.
    fileprivate func pause(for time: TimeAmount) async -> Bool { await self.run(in: time) {} != nil }

    fileprivate func standIn(for clients: ClientIndex) {
        self.loop.execute { self.state.value.takeover?.standIn(for: clients) }
    }

    fileprivate func releaseClaims() async {
        await self.run { self.state.value.takeover?.releaseClaims() }
    }
}
