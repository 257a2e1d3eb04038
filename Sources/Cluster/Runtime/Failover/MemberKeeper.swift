import DunlinClusterCore
import DunlinClusterTypes
import LocalBroker
import Logging
import NIOCore
import Support

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

/// Keeps the `MemberTable` up to date, stores it and exchanges it with peers. `RosterKeeper` does so for the roster.
///
/// Owned by the link loop.
final class MemberKeeper {
    /// How long the data that was kept for an absent member remains available after the member has returned.
    private static let catchUpTime: TimeAmount = .hours(1)
    /// How long a new data directory must be in use before it counts as permanent.
    private static let establishTime: TimeAmount = .hours(24)
    /// The maximum number of absent members that the broker is told of. Each costs two stored rows for every session
    /// that ends.
    private static let watchedMembersMax: Int = 4

    private unowned let failover: FailoverCoordinator
    private var hub: LinkHub { self.failover.hub }
    private var table: MemberTable { self.failover.core.members }
    private let onPeerForgot: (_ member: String) -> Void
    private var stored: MemberRecords = MemberRecords()
    private var sent: MemberRegister = MemberRegister()
    /// Chooses the absent member that this new node replaces; nil if this node has been in a cluster before.
    private var replacement: ReplacementChoice?
    /// Until this is set, a member without a link may still be running.
    private var hasFoundLiveMembers: Bool = false
    /// The gossip addresses of the live members.
    var addresses: [String: String] = [:]
    /// The directories that gossip has announced. They are recorded only once an authenticated link is up.
    private var announced: [String: DataDirectoryID] = [:]
    private var refused: [String: UInt64] = [:]
    private var replacedAt: [String: NIODeadline] = [:]
    private var awaitedUntil: NIODeadline = .distantPast
    private var hasRenewedID: Bool = false
    private lazy var isolation: IsolationRecorder = IsolationRecorder(self.failover.broker)
    /// Called at most once, when a peer refuses this node's data directory.
    var onOwnDataRetired: (() -> Void)?

    /// - Parameter onPeerForgot: called when a peer reports that the operator has forgotten a member.
    init(_ failover: FailoverCoordinator, onPeerForgot: @escaping (_ member: String) -> Void) {
        self.failover = failover
        self.onPeerForgot = onPeerForgot
    }

    var absentDurable: [String: MemberRecords.Record] { self.table.absentDurable(isPeer: self.hub.isPeer) }

    var absences: [MemberAbsence] {
        let awaited: [NodeID] = self.failover.outbox?.members.missing ?? []
        return self.table.register.absences(awaited: awaited, failovers: self.failover.core, isPresent: self.hub.isPeer)
    }

    private var isPromotedReplica: Bool { self.hub.configuration.name.isPromotedReplicaName }

    private var peers: [LinkPeer] { self.hub.peers.values.filter { !$0.name.isPromotedReplicaName } }

    // MARK: Starting

    /// - Parameter known: the members that gossip has stored.
    func restore(_ text: String?, known: [KnownMember]) {
        do {
            if let text { self.stored = try JSONDecoder().decode(MemberRecords.self, from: Data(text.utf8)) }
        } catch {
            self.hub.logger.warning(
                "cannot read the stored member records; a member that is absent now may return with outdated sessions"
            )
        }
        var records: MemberRecords = self.stored
        if records.register == nil { records.register = Self.presumedRegister(records, known: known) }
        self.failover.core.members.restore(records, ownName: self.hub.configuration.name)
        self.failover.core.failoverRecords = self.table.durable.compactMapValues(\.failoverRecord)
        self.failover.core.processOrders = self.table.durable.compactMapValues(\.order)
        self.sent = self.table.register
        if self.sent.isEmpty { self.replacement = ReplacementChoice(now: self.hub.loop.now) }
    }

    private static func presumedRegister(_ records: MemberRecords, known: [KnownMember]) -> MemberRegister {
        var register = MemberRegister()
        for member in known {
            let node = NodeID(name: member.name, epoch: records.members[member.name]?.epoch ?? 0)
            register.presume(node, address: HostPortText.of(member.host, member.port), hasLeft: member.hasLeft)
        }
        for (name, record) in records.members where !record.hasLeft {
            register.presume(NodeID(name: name, epoch: record.epoch))
        }
        return register
    }

    func onServing() {
        let peers: [LinkPeer] = self.peers
        let haveSessions: Bool = peers.contains { !$0.persistentRoutes.isEmpty }
        self.replacement?.onServing(peers: Set(peers.map(\.name)), haveSessions: haveSessions)
    }

    // MARK: Admission

    /// Returns false if the member must set its data aside before it may link.
    func admit(_ node: NodeID, directory: DataDirectoryID?) -> Bool {
        guard let directory, self.hub.peers[node.name]?.epoch != node.epoch,
            self.table.isRetired(directory, usedBy: node)
        else {
            self.refused[node.name] = nil
            self.announced[node.name] = directory
            return true
        }
        if self.refused.count >= MemberTable.countMax { self.refused = [:] }
        guard self.refused.updateValue(node.epoch, forKey: node.name) != node.epoch else { return false }
        self.hub.logger.warning(
            "a node has returned with a data directory that was replaced or forgotten; not linking until it restarts",
            metadata: ["peer": "\(node.name)"]
        )
        return false
    }

    func isRefused(_ node: NodeID) -> Bool { self.refused[node.name] == node.epoch }

    func onRetired(_ directories: [RetiredDirectory]) {
        self.failover.core.members.learn(directories, isPeer: self.hub.isPeer)
        // This node was forgotten while it was running, and has rejoined. Give its data directory a new ID, or else
        // peers would refuse the node after its next restart.
        if !self.hasRenewedID, directories.contains(where: { $0.id == self.failover.broker?.directoryID?.value }) {
            self.hasRenewedID = true
            self.failover.broker?.renewDirectoryID()
        }
        self.update()
    }

    /// A peer has refused this node's data directory.
    func onRefused() {
        self.update()
        self.onOwnDataRetired.take()?()
    }

    // MARK: Members

    /// Records a member's new process. Call it before anything is decided about the new peer.
    func onProcess(_ node: NodeID) {
        let core: FailoverCore = self.failover.core
        let replicas: [NodeID] =
            (self.failover.hostedReplicas?.replicatedPrimaries ?? []) + core.promotedReplicaRecords.keys
        let recorded: [UInt64] = [self.table.durable[node.name]?.epoch, core.failoverRecords[node.name]?.epoch]
            .compactMap { $0 }
        var order: ProcessOrder = core.processOrders[node.name] ?? ProcessOrder()
        order.onProcess(
            node.epoch,
            after: Set(recorded + replicas.filter { $0.name == node.name }.map(\.epoch)),
            hasOtherDirectory: self.table.isOtherDirectory(self.announced[node.name], of: node.name)
        )
        if order != ProcessOrder() { self.failover.core.processOrders[node.name] = order }
        for epoch in recorded where epoch != node.epoch && self.hub.absentPeers[node.name]?.sender == nil {
            self.failover.onProvenDead(NodeID(name: node.name, epoch: epoch))
        }
    }

    func onReport(from node: NodeID, isDurable: Bool) {
        let directory: DataDirectoryID? = self.announced[node.name]
        if self.table.isOtherDirectory(directory, of: node.name) { self.replacedAt[node.name] = nil }
        self.onPresent(node)
        let ownEpoch: UInt64 = self.hub.configuration.epoch
        self.failover.core.members.onReport(from: node, isDurable: isDurable, directory: directory, ownEpoch: ownEpoch)
        self.update()
    }

    /// Records the members with working links as present, which overrides any contrary reports from other nodes.
    func onHeartbeat() {
        for peer in self.peers where peer.outgoing.isResponsive && peer.incoming != nil {
            self.onPresent(peer.process)
        }
    }

    private func onPresent(_ node: NodeID) {
        self.failover.core.members.register.onPresent(node, address: self.addresses[node.name] ?? "")
        self.replacement?.onPresent(node.name)
    }

    func onPeerLost(_ node: NodeID, hasLeft: Bool) {
        self.announced[node.name] = nil
        self.addresses[node.name] = nil
        if hasLeft, !self.failover.isPromotedReplica(node.name) {
            self.failover.core.members.onLeft(node, now: self.hub.loop.now)
        }
        self.update()
    }

    func onAdopted(_ replica: NodeID) {
        guard self.hub.peers[replica.name]?.epoch != replica.epoch else { return }
        self.failover.core.members.register.onAdopted(replica)
        if self.table.register != self.sent { self.update() }
    }

    func onRegister(_ json: ByteBuffer, from peer: String) {
        defer { self.update() }
        guard !self.isPromotedReplica else { return }
        guard let received = try? JSONDecoder().decode(MemberRegister.self, from: Data(json.readableBytesView)) else {
            return self.hub.logger.warning("ignoring unreadable member records", metadata: ["peer": "\(peer)"])
        }
        self.replacement?.onRegister(received, own: self.hub.process)
        let before: MemberRegister = self.table.register
        self.failover.core.members.register.merge(received, ownName: self.hub.configuration.name)
        for (name, entry) in self.table.register.changes(since: before).entries.sorted(by: { $0.key < $1.key }) {
            // Ignore the entry if the member has restarted since, because the operator forgot only the earlier process.
            guard entry.isForgotten, self.table.roster[name]?.node.epoch ?? 0 <= entry.epoch else { continue }
            self.failover.forget(name)
            self.onPeerForgot(name)
        }
    }

    // MARK: Storing and sending

    /// Applies completed failovers, and passes any changes to the peers, the broker and storage.
    func update() {
        guard let broker: Broker = self.failover.broker, !self.hub.isStopping,
            !OutboxStorage(of: broker).isPromotedReplica
        else { return }
        self.updateRegister()
        let now: NIODeadline = self.hub.loop.now
        self.replacedAt = self.table.durable.reduce(into: [:]) { times, member in
            if member.value.replaced != nil { times[member.key] = self.replacedAt[member.key] ?? now }
        }
        let failovers: [String: LinkHello.FailoverRecord] = self.failover.core.failoverRecords
        self.failover.core.members.retireRecovered(by: failovers) {
            now - (self.replacedAt[$0] ?? now) >= Self.establishTime
        }
        // A member that only gossip can reach counts as absent here.
        let unlinked: [MemberRecords.Record] = self.table.absentDurable { self.hub.peers[$0]?.incoming != nil }.values
            .sorted { ($0.ownEpoch, $0.epoch) > ($1.ownEpoch, $1.epoch) }
        if !unlinked.isEmpty || self.table.hasRecentAbsence { self.awaitedUntil = now + Self.catchUpTime }
        broker.setAbsentMembers(
            unlinked.prefix(Self.watchedMembersMax).map { LastContact(memberEpoch: $0.epoch, ownEpoch: $0.ownEpoch) },
            areAwaited: now < self.awaitedUntil
        )
        self.isolation.update(isLinked: unlinked.count < self.table.durable.count, broker)
        var records = MemberRecords(self.failover.core)
        records.register = records.register ?? self.stored.register
        guard records != self.stored else { return }
        let before: MemberRecords = exchange(&self.stored, with: records)
        if let json: Data = Self.json(records) { broker.storeMemberRecords(String(decoding: json, as: UTF8.self)) }
        guard before.retired != records.retired else { return }
        for name in self.hub.peers.keys.sorted() { self.sendRetired(to: name) }
    }

    private func updateRegister() {
        let (hub, core): (LinkHub, FailoverCore) = (self.hub, self.failover.core)
        self.failover.core.members.register.settleDirectories(where: core.hasAdoptedDirectory)
        let own: String = hub.configuration.name
        if hub.knowsAllMembers, self.peers.contains(where: \.isInSync) { self.hasFoundLiveMembers = true }
        if self.hasFoundLiveMembers,
            let name = self.replacement?.member(
                in: self.table.register,
                for: own,
                now: hub.loop.now,
                isPresent: hub.isPeer
            )
        {
            self.failover.core.members.register.onReplaced(name, by: own)
        }
        let register: MemberRegister = self.table.register
        guard register != self.sent else { return }
        self.send(register.changes(since: exchange(&self.sent, with: register)), to: self.peers.map(\.name).sorted())
    }

    func sendRetired(to name: String) {
        if !self.table.retired.isEmpty { self.hub.peers[name]?.outgoing.send(.retiredDirectories(self.table.retired)) }
    }

    func send(_ register: MemberRegister, to peers: [String]) {
        guard !self.isPromotedReplica, let json: Data = Self.json(register) else { return }
        for name in peers { self.hub.peers[name]?.outgoing.send(.membership(.register(ByteBuffer(bytes: json)))) }
    }

    /// Never nil, because encoding integers and strings cannot fail.
    private static func json(_ value: some Encodable) -> Data? {
        let encoder = JSONEncoder()
        encoder.outputFormatting = .sortedKeys
        return try? encoder.encode(value)
    }
}

@available(*, unavailable)
extension MemberKeeper: Sendable {}
