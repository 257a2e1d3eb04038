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

/// Keeps the `MemberRegister` up to date and exchanges it with peers. `MemberRecordKeeper` stores it.
///
/// Owned by the link loop.
final class RegisterKeeper {
    private unowned let failover: FailoverCoordinator
    private var hub: LinkHub { self.failover.hub }
    var register: MemberRegister = MemberRegister()
    private var sent: MemberRegister = MemberRegister()
    /// Chooses the absent member that this new node replaces; nil if this node has been in a cluster before.
    private var replacement: ReplacementChoice?
    /// Until this is set, a member without a link may still be running.
    private var hasFoundLiveMembers: Bool = false
    /// The gossip addresses of the live members.
    var addresses: [String: String] = [:]
    /// Called when a peer reports that the operator has forgotten a member.
    var onForgotten: (String) -> Void = { _ in }

    init(_ failover: FailoverCoordinator) {
        self.failover = failover
    }

    var absences: [MemberAbsence] {
        self.register.absences(awaited: self.failover.outbox?.members.missing ?? [], failovers: self.failover.core) {
            self.hub.peers[$0] != nil
        }
    }

    private var isPromotedReplica: Bool { self.hub.configuration.name.isPromotedReplicaName }

    private var members: [LinkPeer] { self.hub.peers.values.filter { !$0.name.isPromotedReplicaName } }

    /// - Parameter known: the members that gossip has stored.
    func restore(_ records: MemberRecords, known: [KnownMember]) {
        var stored = records.register ?? MemberRegister()
        if records.register == nil {
            for member in known {
                let node = NodeID(name: member.name, epoch: records.members[member.name]?.epoch ?? 0)
                stored.presume(node, address: HostPortText.of(member.host, member.port), hasLeft: member.hasLeft)
            }
            for (name, record) in records.members where !record.hasLeft {
                stored.presume(NodeID(name: name, epoch: record.epoch))
            }
        }
        self.register.merge(stored, ownName: self.hub.configuration.name)
        self.sent = self.register
        if self.register.isEmpty { self.replacement = ReplacementChoice(now: self.hub.loop.now) }
    }

    func onServing() {
        let members = self.members
        self.replacement?.onServing(
            peers: Set(members.map(\.name)),
            haveSessions: members.contains { !$0.persistentRoutes.isEmpty }
        )
    }

    func onLinkUp(_ name: String) {
        self.send(self.register, to: [name])
    }

    func onPresent(_ node: NodeID) {
        self.register.onPresent(node, address: self.addresses[node.name] ?? "")
        self.replacement?.onPresent(node.name)
    }

    func onAdopted(_ replica: NodeID) {
        guard self.hub.peers[replica.name]?.epoch != replica.epoch else { return }
        self.register.onAdopted(replica)
        if self.register != self.sent { self.failover.records.update() }
    }

    /// Records the members with working links as present, which overrides any contrary reports from other nodes.
    func onHeartbeat() {
        for peer in self.members where peer.outgoing.isResponsive && peer.incoming != nil {
            self.onPresent(NodeID(name: peer.name, epoch: peer.epoch))
        }
    }

    func onRegister(_ json: ByteBuffer, from peer: String) {
        guard !self.isPromotedReplica else { return }
        guard let received = try? JSONDecoder().decode(MemberRegister.self, from: Data(json.readableBytesView)) else {
            return self.hub.logger.warning("ignoring unreadable member records", metadata: ["peer": "\(peer)"])
        }
        let own = NodeID(name: self.hub.configuration.name, epoch: self.hub.configuration.epoch)
        self.replacement?.onRegister(received, own: own)
        let before = self.register
        self.register.merge(received, ownName: own.name)
        for (name, entry) in self.register.changes(since: before).entries.sorted(by: { $0.key < $1.key }) {
            // Ignore the entry if the member has restarted since, because the operator forgot only the earlier process.
            guard entry.isForgotten, self.failover.outbox?.members.roster[name]?.node.epoch ?? 0 <= entry.epoch else {
                continue
            }
            self.failover.forget(name)
            self.onForgotten(name)
        }
    }

    /// Applies completed failovers, and sends any changes to the peers.
    func update() {
        let (hub, core) = (self.hub, self.failover.core)
        self.register.settleDirectories { core.hasAdoptedDirectory(of: $0) }
        let ownName = hub.configuration.name
        if hub.knowsAllMembers, self.members.contains(where: \.isInSync) { self.hasFoundLiveMembers = true }
        if self.hasFoundLiveMembers,
            let name = self.replacement?.member(
                in: self.register,
                for: ownName,
                now: hub.loop.now,
                isPresent: { hub.peers[$0] != nil }
            )
        {
            self.register.onReplaced(name, by: ownName)
        }
        guard self.register != self.sent else { return }
        self.send(
            self.register.changes(since: exchange(&self.sent, with: self.register)),
            to: self.members.map(\.name).sorted()
        )
    }

    private func send(_ register: MemberRegister, to peers: [String]) {
        let encoder = JSONEncoder()
        encoder.outputFormatting = .sortedKeys
        // Encoding integers and strings cannot fail.
        guard !self.isPromotedReplica, let json = try? encoder.encode(register) else { return }
        for name in peers { self.hub.peers[name]?.outgoing.send(.membership(.register(ByteBuffer(bytes: json)))) }
    }
}

@available(*, unavailable)
extension RegisterKeeper: Sendable {}
