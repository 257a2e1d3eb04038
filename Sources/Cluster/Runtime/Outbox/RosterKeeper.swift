import DunlinClusterCore
import LocalBroker
import NIOCore

/// Keeps the roster of the `MemberTable` up to date, stores it and exchanges it with peers.
///
/// Owned by the link loop.
final class RosterKeeper {
    private static let settingName: String = "members"
    /// A member whose sessions were recovered from a replica that may have lacked some is awaited for this long, and
    /// then for as long as the outbox is smaller than `recoveredBytesMax`.
    private static let recoveredGracePeriod: TimeAmount = .hours(24)
    private static let recoveredBytesMax: Int = 64 << 20
    /// How long gossip may take to bring back a member that a peer is in contact with.
    private static let returnGracePeriod: TimeAmount = .seconds(30)

    private unowned let failover: FailoverCoordinator
    private var hub: LinkHub { self.failover.hub }
    private let storage: OutboxStorage
    private var table: MemberTable { self.failover.core.members }
    var interrupted = InterruptedAdoptions()
    private var stored: [RosterEntry] = []
    private var recoveredAt: [NodeID: NIODeadline] = [:]
    private var lastReport: OutboxReport?
    private var peersWithMessages: Set<String> = []
    /// For each peer, the released members that the peer does not report as absent. Those members may only have been
    /// unreachable from this node, and may have received sessions since.
    private var doubted: [String: (members: Set<String>, until: NIODeadline)] = [:]

    init(_ failover: FailoverCoordinator, storage: OutboxStorage) {
        self.failover = failover
        self.storage = storage
    }

    func restore(_ settings: [String: String]) {
        self.stored = RosterEntry.parse(settings[Self.settingName] ?? "")
        for entry in self.stored where entry.node.name != self.hub.configuration.name {
            self.failover.core.members.learn(entry)
        }
    }

    /// The absent members that may have persistent sessions.
    var missing: [NodeID] { self.absent.filter { $0.state == .active }.map(\.node) }

    private var absent: [RosterEntry] { self.table.absentRoster(isPeer: self.hub.isPeer) }

    /// Whether a peer's outbox has messages.
    var expectsRedirections: Bool { !self.peersWithMessages.isEmpty }

    /// The nodes and promoted replicas that may have sessions, but that this node cannot reach.
    var gaps: Set<SegmentProgress.Gap> {
        let core: FailoverCore = self.failover.core
        let promotions: Set<NodeID> = core.pendingPromotions.union(
            self.failover.orphaned.keys.filter(core.expectsPromotion)
        )
        let members: [SegmentProgress.Gap] = self.missing.map {
            core.isRecovered($0) ? .recoveredMember($0.name) : .member($0.name)
        }
        let returning: [String] = self.doubted.values.flatMap(\.members).filter { self.hub.peers[$0] == nil }
        // A host stands for the promoted replicas that it may still announce.
        let hosts = self.hub.peers.values.filter {
            $0.outlet.lane?.coversPromotedReplicas == true && self.failover.mayHostUnknownSessions($0)
        }
        return Set(
            members + (returning + self.hub.stalePeers).map(SegmentProgress.Gap.member)
                + promotions.union(hosts.map(\.process)).map(SegmentProgress.Gap.promotion)
        )
    }

    func onReport(_ report: OutboxReport, from peer: LinkPeer) {
        if report.isDurable || self.failover.hasReplicas(peer.name) {
            self.failover.core.members.onStoresSessions(peer.process)
        }
        if report.hasMessages {
            self.peersWithMessages.insert(peer.name)
        } else {
            self.peersWithMessages.remove(peer.name)
        }
        for entry in report.absent where !self.hasOwnObservation(of: entry.node) {
            guard entry.node.name != self.hub.configuration.name, !self.failover.core.isSuperseded(entry.node) else {
                continue
            }
            let mayHaveSessions: Bool =
                self.failover.absentAtPartitionEnd.contains(entry.node.name)
                || self.interrupted.hosts.contains(entry.node.name)
            if entry.state == .released, mayHaveSessions { continue }
            self.failover.core.members.learn(entry)
        }
        let released: [String] = self.absent.filter { $0.state == .released }.map(\.node.name)
        let members: Set<String> = Set(released).subtracting(report.absent.map(\.node.name))
        self.doubted[peer.name] = members.isEmpty ? nil : (members, self.hub.loop.now + Self.returnGracePeriod)
    }

    /// Whether this node knows enough about the member to ignore a peer's report. Being a peer is not enough: gossip
    /// may still list a member that failed just before this node started, and the report will not be repeated.
    private func hasOwnObservation(of node: NodeID) -> Bool {
        guard let peer = self.hub.peers[node.name] else { return false }
        return peer.epoch != node.epoch || peer.incoming != nil || peer.table.sequence > 0
            || self.failover.outbox?.routeExchange.hasReceivedTable(of: node) != false
    }

    /// Updates the roster from the state of the links and from completed failovers.
    func update() {
        let now: NIODeadline = self.hub.loop.now
        self.peersWithMessages = self.peersWithMessages.filter { self.hub.peers[$0] != nil }
        // A member that has returned is no longer in doubt, even if it leaves again within the grace period.
        self.doubted = self.doubted.compactMapValues { members, until in
            let absent = members.filter { self.hub.peers[$0]?.incoming == nil }
            return now < until && !absent.isEmpty ? (absent, until) : nil
        }
        let earlier: [NodeID: NIODeadline] = exchange(&self.recoveredAt, with: [:])
        for entry in self.table.sortedRoster where entry.state != .released && self.hub.peers[entry.node.name] == nil {
            guard let failoverRecord: LinkHello.FailoverRecord = self.failover.core.failoverRecords[entry.node.name],
                self.failover.core.isRecovered(entry.node)
            else { continue }
            let since: NIODeadline = earlier[entry.node] ?? now
            let mayLackSessions: Bool = failoverRecord.mayBeStale || self.interrupted.hosts.contains(entry.node.name)
            if mayLackSessions, self.hasRoom(afterWaiting: now - since) {
                self.recoveredAt[entry.node] = since
            } else {
                if mayLackSessions { self.failover.broker?.noteBudgetExceeded(by: "outbox") }
                let process = NodeID(name: entry.node.name, epoch: max(failoverRecord.epoch, entry.node.epoch))
                self.failover.core.members.learn(RosterEntry(process, .released))
            }
        }
        guard self.storage.isDurable, self.table.sortedRoster != self.stored else { return }
        self.stored = self.table.sortedRoster
        self.storage.set(Self.settingName, to: self.table.rosterText)
    }

    /// Whether the outbox may keep storing messages for a member whose sessions were recovered. The adopted sessions
    /// receive the messages anyway, so the outbox must leave most of the disk to them.
    private func hasRoom(afterWaiting time: TimeAmount) -> Bool {
        let bytes: Int = self.failover.outbox?.queue.bytes ?? 0
        return !self.storage.isFull && bytes <= self.storage.freeBytes / 2
            && (time < Self.recoveredGracePeriod || bytes < Self.recoveredBytesMax)
    }

    /// Reports to all peers if something has changed, and to a newly linked one in any case.
    func report(hasMessages: Bool, newPeer: String? = nil) {
        guard !self.storage.isPromotedReplica else { return }
        let report = OutboxReport(isDurable: self.storage.isDurable, hasMessages: hasMessages, absent: self.absent)
        let hasChanged: Bool = exchange(&self.lastReport, with: report) != report
        for name in self.hub.peers.keys.sorted() where hasChanged || name == newPeer {
            self.hub.peers[name]?.outgoing.send(.outbox(report))
        }
    }
}

@available(*, unavailable)
extension RosterKeeper: Sendable {}
