import DunlinClusterCore
import DunlinClusterTypes
import LocalBroker
import Logging
import NIOCore

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

/// Keeps the `MemberRecords` up to date and stores them. `docs/internals/absent-members.md` describes the rules.
///
/// Owned by the link loop.
final class MemberRecordKeeper {
    /// How long the data that was kept for an absent member remains available after the member has returned.
    private static let catchUpTime: TimeAmount = .hours(1)
    /// How long a new data directory must be in use before it counts as permanent.
    private static let establishTime: TimeAmount = .hours(24)
    /// The maximum number of absent members that the broker is told of. Each costs two stored rows for every session
    /// that ends.
    private static let watchedMembersMax: Int = 4

    private unowned let failover: FailoverCoordinator
    private var hub: LinkHub { self.failover.hub }
    private var records = MemberRecords()
    private var stored = MemberRecords()
    /// The directories that gossip has announced. They are recorded only once an authenticated link is up.
    private var announced: [String: DataDirectoryID] = [:]
    private var refused: [String: UInt64] = [:]
    private var replacedAt: [String: NIODeadline] = [:]
    private var awaitedUntil: NIODeadline = .distantPast
    private var hasRenewedID: Bool = false
    private lazy var isolation: IsolationRecorder = IsolationRecorder(self.failover.broker)
    /// Called at most once, when a peer refuses this node's data directory.
    var onOwnDataRetired: (() -> Void)?

    init(_ failover: FailoverCoordinator) {
        self.failover = failover
    }

    /// The recorded members that have no working link, which includes those that only gossip can reach.
    private var unlinked: [String: MemberRecords.Record] {
        self.records.members.filter { self.hub.peers[$0.key]?.incoming == nil }
    }

    var absent: [String: MemberRecords.Record] { self.records.members.filter { self.hub.peers[$0.key] == nil } }

    var isPair: Bool { self.records.members.count == 1 }

    func restore(_ text: String?, known: [KnownMember]) {
        defer { self.failover.members.restore(self.records, known: known) }
        guard let text else { return }
        guard let records = try? JSONDecoder().decode(MemberRecords.self, from: Data(text.utf8)) else {
            return self.hub.logger.warning(
                "cannot read the stored member records; a member that is absent now may return with outdated sessions"
            )
        }
        self.stored = records
        self.records = records
        self.records.remove(self.hub.configuration.name)
        self.failover.core.failoverRecords = self.records.members.compactMapValues(\.failoverRecord)
        self.failover.core.processOrders = self.records.members.compactMapValues(\.order)
    }

    // MARK: Admission

    /// Returns false if the member must set its data aside before it may link.
    func admit(_ node: NodeID, directory: DataDirectoryID?) -> Bool {
        guard let directory, self.hub.peers[node.name]?.epoch != node.epoch,
            self.records.isRetired(directory, usedBy: node)
        else {
            self.refused[node.name] = nil
            self.announced[node.name] = directory
            return true
        }
        if self.refused.count >= MemberRecords.countMax { self.refused = [:] }
        guard self.refused.updateValue(node.epoch, forKey: node.name) != node.epoch else { return false }
        self.hub.logger.warning(
            "a node has returned with a data directory that was replaced or forgotten; not linking until it restarts",
            metadata: ["peer": "\(node.name)"]
        )
        return false
    }

    func isRefused(_ node: NodeID) -> Bool { self.refused[node.name] == node.epoch }

    func onRetired(_ directories: [RetiredDirectory]) {
        self.records.learn(directories) { self.hub.peers[$0] != nil }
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
        let recorded: [UInt64] = [self.records.members[node.name]?.epoch, core.failoverRecords[node.name]?.epoch]
            .compactMap { $0 }
        var order: ProcessOrder = core.processOrders[node.name] ?? ProcessOrder()
        order.onProcess(
            node.epoch,
            after: Set(recorded + replicas.filter { $0.name == node.name }.map(\.epoch)),
            hasOtherDirectory: self.records.isOtherDirectory(self.announced[node.name], of: node.name)
        )
        if order != ProcessOrder() { self.failover.core.processOrders[node.name] = order }
        for epoch in recorded where epoch != node.epoch && self.hub.absentPeers[node.name]?.sender == nil {
            self.failover.onProvenDead(NodeID(name: node.name, epoch: epoch))
        }
    }

    func onLinkUp(_ name: String) {
        if !self.records.retired.isEmpty {
            self.hub.peers[name]?.outgoing.send(.retiredDirectories(self.records.retired))
        }
    }

    func onLinked(_ node: NodeID, isDurable: Bool) {
        let directory: DataDirectoryID? = self.announced[node.name]
        if self.records.isOtherDirectory(directory, of: node.name) { self.replacedAt[node.name] = nil }
        self.register(node, directory: directory, isDurable: isDurable)
        if isDurable {
            self.records.onLinked(node, directory: directory, ownEpoch: self.hub.configuration.epoch)
        } else {
            self.records.remove(node.name)
        }
        self.update()
    }

    /// Enters a linked member and its data directory in the member register. Call it while the records and the roster
    /// still describe the member's previous process.
    private func register(_ node: NodeID, directory: DataDirectoryID?, isDurable: Bool) {
        let members = self.failover.members
        members.onPresent(node)
        if let directory { members.register.onDirectoryInUse(directory, by: node.name) }
        guard let record = self.records.members[node.name], let id = record.directory,
            !isDurable || self.records.isOtherDirectory(directory, of: node.name)
        else { return }
        members.register.onDirectoryReplaced(
            id,
            of: NodeID(name: node.name, epoch: record.epoch),
            hadSessions: self.failover.outbox?.members.roster[node.name]?.state == .active
        )
    }

    func onPeerLost(_ name: String, hasLeft: Bool) {
        self.announced[name] = nil
        self.failover.members.addresses[name] = nil
        if hasLeft {
            self.records.onLeft(name)
            self.failover.members.register.onLeft(name)
        }
        self.update()
    }

    func onForgotten(_ name: String) {
        self.records.onForgotten(name)
        self.failover.members.register.onForgotten(name)
        self.update()
    }

    /// Stores any changes, and tells the broker what to keep for absent members.
    func update() {
        guard let broker: Broker = self.failover.broker, !self.hub.isStopping,
            !OutboxStorage(of: broker).isPromotedReplica
        else { return }
        self.failover.members.update()
        if !self.failover.members.register.isEmpty { self.records.register = self.failover.members.register }
        let now: NIODeadline = self.hub.loop.now
        self.replacedAt = self.records.members.reduce(into: [:]) { times, member in
            if member.value.replaced != nil { times[member.key] = self.replacedAt[member.key] ?? now }
        }
        self.records.update(from: self.failover.core) { now - (self.replacedAt[$0] ?? now) >= Self.establishTime }
        let unlinked: [MemberRecords.Record] = self.unlinked.values.sorted {
            ($0.ownEpoch, $0.epoch) > ($1.ownEpoch, $1.epoch)
        }
        if !unlinked.isEmpty || self.failover.core.retainsHistory { self.awaitedUntil = now + Self.catchUpTime }
        broker.setAbsentMembers(
            unlinked.prefix(Self.watchedMembersMax).map { LastContact(memberEpoch: $0.epoch, ownEpoch: $0.ownEpoch) },
            areAwaited: now < self.awaitedUntil
        )
        self.isolation.update(isLinked: unlinked.count < self.records.members.count, broker)
        guard self.records != self.stored else { return }
        let before: MemberRecords = exchange(&self.stored, with: self.records)
        let encoder = JSONEncoder()
        encoder.outputFormatting = .sortedKeys
        // Encoding integers and strings cannot fail.
        if let data: Data = try? encoder.encode(self.records) {
            broker.storeMemberRecords(String(decoding: data, as: UTF8.self))
        }
        guard before.retired != self.records.retired else { return }
        for name in self.hub.peers.keys.sorted() { self.onLinkUp(name) }
    }
}

@available(*, unavailable)
extension MemberRecordKeeper: Sendable {}
