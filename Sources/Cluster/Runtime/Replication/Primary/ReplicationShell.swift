import DequeModule
import DunlinClusterCore
import Gossip
import LocalBroker
import Logging
import NIOCore
import Support

/// Carries out the decisions of `ReplicaSet`: sends the batches that this node's storage has written to the replica
/// nodes, and tells the storage when they are confirmed.
///
/// Owned by the link loop.
final class ReplicationShell {
    /// A batch for which acknowledgements are waiting.
    private struct Waiting {
        var batch: UInt64
        var messages: Int
        var since: NIODeadline
        var completion: @Sendable (_ isReplicated: Bool) -> Void
    }

    private static let timerInterval = TimeAmount.milliseconds(200)
    /// With `reject`, how long clients wait for a replica. Another node may be about to replace a lost replica node.
    private static let rejectTime = TimeAmount.seconds(1)
    /// How long replacing a replica node that stops gracefully may take without causing a warning.
    private static let replacementGrace: TimeAmount = .seconds(10)

    private let hub: LinkHub
    private let failover: FailoverCoordinator
    private let gate: ReplicationGate
    /// Makes the storage writer check for a requested page.
    private let wakeStorage: () -> Void
    private let wanted: Int
    private let isOptional: Bool
    /// Whether two members with data directories have been present at once, which makes both of them replicate.
    private var hasSeenDurablePair: Bool = false
    private let withoutReplica: WithoutReplica
    private var replicaSet: ReplicaSet
    private var links: [String: ReplicationLink] = [:]
    /// The tags of members, by name.
    private var tags: [String: [String: String]] = [:]
    private var members: [ReplicaPlacement.Member] = []
    private var waiting = Deque<Waiting>()
    private let primary: ReplicaPlacement.Member
    private var lastBatch: UInt64 = 0
    private var timer: AlignedTimer?
    private var isStopping = false
    private var isOver = false
    /// The replica node that last came into sync or was lost, for the log.
    private var lastChange: Logger.Metadata = [:]
    /// Whether the replica node that was lost last is stopping gracefully.
    private var isLossPlanned: Bool = false
    /// When a planned loss of the last in-sync replica becomes a warning.
    private var warningDue: NIODeadline?

    /// Since when no replica has been in sync; nil if one is.
    private var unreplicatedSince: NIODeadline?
    private var unreplicatedBefore = TimeAmount.zero
    private var unsafeMessages: UInt64 = 0
    private var underReplicatedMessages: UInt64 = 0

    /// Makes the storage hand over its batches from now on, and returns the number of the last batch before that. It is
    /// set to nil once it has been called.
    private var beginReplication: ((ReplicationShell) -> UInt64)?
    private var hasBegun: Bool { self.beginReplication == nil }
    /// The in-sync replica nodes, in the order in which they came into sync.
    private(set) var inSync: [NodeID] = []

    init(
        hub: LinkHub,
        failover: FailoverCoordinator,
        configuration: ReplicaConfiguration,
        gate: ReplicationGate,
        wakeStorage: @escaping () -> Void,
        beginReplication: @escaping (ReplicationShell) -> UInt64
    ) {
        self.hub = hub
        self.failover = failover
        self.gate = gate
        self.wakeStorage = wakeStorage
        self.beginReplication = beginReplication
        self.wanted = configuration.count
        self.isOptional = configuration.isOptional
        self.withoutReplica = configuration.withoutReplica
        self.primary = ReplicaPlacement.Member(
            name: hub.configuration.name,
            zone: configuration.zone,
            hasStorage: configuration.hasStorage
        )
        self.replicaSet = ReplicaSet(primary: self.primary, count: configuration.count, stored: 0)
        let bound = NIOLoopBound(self, eventLoop: hub.loop)
        self.timer = hub.timer(every: Self.timerInterval) { bound.value.onTime() }
    }

    var violatedInvariant: String? { self.replicaSet.violatedInvariant }

    /// Starts to look for replica nodes.
    func begin() {
        guard let stored = self.beginReplication.take()?(self) else { return }
        self.unreplicatedSince = self.hub.loop.now
        self.lastBatch = stored
        self.replicaSet = ReplicaSet(
            primary: self.primary,
            count: self.wanted,
            allowsNoReplica: self.withoutReplica == .degrade,
            stored: stored
        )
    }

    /// The links are about to close. Membership changes are ignored from now on, so the replica nodes stay.
    func keepMembers() {
        self.isStopping = true
    }

    /// Closes the replication connections, and refuses all batches that are still waiting.
    func stop() {
        self.keepMembers()
        self.timer.take()?.cancel()
        self.execute(self.replicaSet.onMembers([], now: self.hub.loop.now))
        for link in self.links.values { link.stop() }
        self.links = [:]
        self.isOver = true
        self.refuse(since: .distantFuture)
    }

    // MARK: Members

    func noteTags(_ event: MembershipEvent) {
        switch event {
        case .joined(let member), .updated(let member), .replaced(_, let member):
            self.note(tags: member.tags, of: member.name)
        case .failed, .left, .suspected, .nameConflict, .renumbered: break
        }
    }

    func note(tags: [String: String], of name: String) {
        self.tags[name] = tags
    }

    /// Whether a member has started with the sessions of its previous process.
    func resumesSessions(_ name: String) -> Bool { self.tags[name]?[ReplicaConfiguration.lastBootEpochTag] != nil }

    /// Whether a member has started with less data than a replica of its earlier process contains.
    func lacks(batch: UInt64, of process: NodeID) -> Bool {
        guard !self.startedEmpty(process.name) else { return true }
        let tags: [String: String] = self.tags[process.name] ?? [:]
        let epoch: UInt64? = tags[ReplicaConfiguration.lastBootEpochTag].flatMap { UInt64($0) }
        let stored: UInt64? = tags[ReplicaConfiguration.lastBatchTag].flatMap { UInt64($0) }
        // A lower epoch means that the member has started from an older data directory, such as a volume that was not
        // mounted at its previous start. The process in between numbered its batches from 0, so the batch numbers
        // cannot be compared.
        return epoch ?? .max < process.epoch || stored ?? .max < batch
    }

    /// Whether a replicating member has started without stored sessions.
    func startedEmpty(_ name: String) -> Bool { self.replicaCount(of: name) > 0 && !self.resumesSessions(name) }

    /// How many replicas a member wants. Until this node has begun to replicate, it assumes that no other node has
    /// begun.
    func replicaCount(of name: String) -> Int {
        self.hasBegun ? self.tags[name]?[ReplicaConfiguration.countTag].flatMap { Int($0) } ?? 0 : 0
    }

    /// Passes the current members and the state of their links to `ReplicaSet`.
    func updateMembers() {
        guard !self.isStopping else { return }
        self.tags = self.tags.filter { self.hub.peers[$0.key] != nil || self.hub.absentPeers[$0.key] != nil }
        self.beginIfDue()
        let members = self.presentMembers()
        guard self.hasBegun, members != self.members else { return }
        self.members = members
        self.execute(self.replicaSet.onMembers(members, now: self.hub.loop.now))
    }

    /// Begins automatic replication if it is possible or another node has begun. This must not wait for the timer,
    /// because until then this node would not make clients wait for the sessions of a member that dies.
    func beginIfDue() {
        guard !self.hasBegun, !self.isStopping else { return }
        if self.placement.allowsReplication(self.presentMembers())
            || self.failover.hostedReplicas?.stores.isEmpty == false
        {
            self.begin()
        }
    }

    private var placement: ReplicaPlacement { ReplicaPlacement(primary: self.primary, count: self.wanted) }

    /// An optional replica is not placed on a cluster's only node with a data directory. Holding it would make that
    /// node begin to replicate, and report for ever that it has no replica.
    private func presentMembers() -> [ReplicaPlacement.Member] {
        var members = self.hub.peers.values.map { ReplicaPlacement.Member($0, tags: self.tags[$0.name] ?? [:]) }
            .sorted { $0.name < $1.name }
        guard self.isOptional, !self.hasSeenDurablePair else { return members }
        let durable = members.indices.filter { members[$0].hasReplicas && members[$0].hasStorage }
        self.hasSeenDurablePair = durable.count > 1
        if durable.count == 1 { members[durable[0]].hasReplicas = false }
        return members
    }

    private func onTime() {
        self.updateMembers()
        guard self.hasBegun else { return }
        self.execute(self.replicaSet.onTime(self.hub.loop.now))
        if let due: NIODeadline = self.warningDue, self.hub.loop.now >= due, !self.isStopping {
            self.warningDue = nil
            self.logMissingReplica(level: .warning)
        }
        if self.withoutReplica == .reject, self.replicaSet.lacksInSyncReplica {
            self.refuse(since: self.hub.loop.now - Self.rejectTime)
        }
    }

    // MARK: The storage

    /// - Parameters:
    ///   - messages: how many messages are in the batch.
    ///   - completion: called with true when the in-sync replicas have the batch, or with false if it must not be
    ///     acknowledged.
    func onStored(batch: UInt64, changes: ByteBuffer, messages: Int, _ completion: @escaping @Sendable (Bool) -> Void) {
        self.waiting.append(Waiting(batch: batch, messages: messages, since: self.hub.loop.now, completion: completion))
        self.lastBatch = batch
        self.execute(self.replicaSet.onStored(batch: batch, changes: changes, now: self.hub.loop.now))
        self.gate.onTaken(changes.readableBytes)
        if self.isOver { self.refuse(since: .distantFuture) }
    }

    func onRead(_ page: ReplicaPage, generation: UInt64) {
        self.execute(self.replicaSet.onRead(page, generation: generation, now: self.hub.loop.now))
    }

    // MARK: The replica nodes

    func onResponse(_ response: ReplicationResponse, from link: ReplicationLink) throws(LinkError) {
        guard self.links[link.name] === link else { return }
        self.execute(try self.replicaSet.onResponse(response, from: link.name, now: self.hub.loop.now))
    }

    func onDisconnected(_ link: ReplicationLink) {
        guard self.links[link.name] === link else { return }
        self.replicaSet.onDisconnected(link.name, now: self.hub.loop.now)
    }

    private func execute(_ instructions: [ReplicaSet.Instruction]) {
        for instruction in instructions {
            switch instruction {
            case .connect(let name):
                let link = ReplicationLink(to: name, hub: self.hub, shell: self)
                self.links[name] = link
                link.connect()
            case .disconnect(let name):
                self.links.removeValue(forKey: name)?.stop()
                guard let index = self.inSync.firstIndex(where: { $0.name == name }) else { break }
                self.inSync.remove(at: index)
                self.failover.onDisturbance()
                if self.wanted > 1, !self.isStopping { self.failover.promotions?.announceReplicaNodes() }
            case .send(let message, let name): self.links[name]?.send(message)
            case .read(let read, let generation):
                self.gate.want(read, generation: generation)
                self.wakeStorage()
            case .replicated(let through): self.release(through)
            case .inSync(let name):
                self.lastChange = ["peer": "\(name)"]
                self.inSync.append(NodeID(name: name, epoch: self.hub.peers[name]?.epoch ?? 0))
                self.failover.promotions?.announceReplicaNodes()
                self.failover.broker?.onReplicaInSync()
            case .givenUp(let name, let ending):
                self.lastChange = ["peer": "\(name)", "reason": "\(ending.logText)"]
                let isDraining: Bool = self.tags[name]?[ClusterService.drainingTag] != nil
                self.isLossPlanned = isDraining || ending == .refused(.unwilling)
                // A replica that differs indicates a faulty disk or a bug.
                if ending == .refused(.different) { self.failover.broker?.onReplicaDiffers() }
                let level = ending == .refused(.different) ? Logger.Level.warning : .debug
                self.hub.logger.log(level: level, "stopped replicating to a node", metadata: self.lastChange)
            }
        }
        self.gate.setFull(!self.replicaSet.mayStore)
        if self.withoutReplica == .reject {
            self.failover.broker?.setRejectsWithoutReplica(self.replicaSet.lacksInSyncReplica)
        }
        let waitsForNone = self.replicaSet.lacksInSyncReplica && self.withoutReplica == .degrade
        self.gate.setReleased(waitsForNone ? nil : self.replicaSet.released)
        self.noteReplicaAvailability()
    }

    private func release(_ through: UInt64) {
        let lacksInSyncReplica = self.replicaSet.lacksInSyncReplica
        let isUnderReplicated: Bool =
            !lacksInSyncReplica && self.wanted > 1
            && self.replicaSet.replicas.count { $0.phase == .inSync } < self.wanted
        while let first = self.waiting.first, first.batch <= through {
            _ = self.waiting.popFirst()
            if lacksInSyncReplica { self.unsafeMessages += UInt64(first.messages) }
            if isUnderReplicated { self.underReplicatedMessages += UInt64(first.messages) }
            first.completion(true)
        }
    }

    /// Reports the batches that have been waiting since this time or longer as not replicated.
    private func refuse(since: NIODeadline) {
        while let first = self.waiting.first, first.since <= since {
            _ = self.waiting.popFirst()
            first.completion(false)
        }
    }

    /// The last batch that all in-sync replicas have; nil if there are none, or if the named member holds one of them.
    func replicated(elsewhereThan name: String) -> UInt64? {
        let replicas = self.replicaSet.replicas.filter { $0.phase == .inSync }
        return replicas.contains { $0.name == name } ? nil : replicas.map(\.batch).min()
    }

    // MARK: Status

    private func noteReplicaAvailability() {
        guard self.replicaSet.lacksInSyncReplica != (self.unreplicatedSince != nil), !self.isStopping else { return }
        let now = self.hub.loop.now
        if let since = self.unreplicatedSince.take() {
            self.unreplicatedBefore = self.unreplicatedBefore + (now - since)
            self.warningDue = nil
            self.hub.logger.notice("replica is in sync", metadata: self.lastChange)
        } else {
            self.unreplicatedSince = now
            // Storage must record that the former replica lacks acknowledged batches.
            self.wakeStorage()
            self.warningDue = self.isLossPlanned ? now + Self.replacementGrace : nil
            self.logMissingReplica(level: self.isLossPlanned ? .notice : .warning)
        }
    }

    private func logMissingReplica(level: Logger.Level) {
        let consequence =
            switch self.withoutReplica {
            case .degrade: "acknowledged messages are stored only on this node until a replica is in sync"
            case .wait: "not acknowledging persistent messages until a replica is in sync"
            case .reject: "rejecting persistent messages until a replica is in sync"
            }
        self.hub.logger.log(level: level, "no in-sync replica; \(consequence)", metadata: self.lastChange)
    }

    /// The replication status, without the replicas that this node holds for others; nil until replication has begun.
    var status: ReplicaStatus? {
        guard self.hasBegun else { return nil }
        var status = ReplicaStatus()
        let isExcused = self.isOptional && !self.placement.hasCandidate(among: self.presentMembers())
        status.wanted = isExcused ? 0 : self.wanted
        status.batch = self.lastBatch
        status.replicaNodes = self.replicaSet.replicas.map { name, phase, batch in
            ReplicaStatus.ReplicaNode(name: name, isInSync: phase == .inSync, batch: batch)
        }.sorted { $0.name < $1.name }
        status.lacksZones = self.replicaSet.lacksZones
        status.underReplicated = self.underReplicatedMessages
        status.unsafeAcknowledgements = self.unsafeMessages
        let unreplicated = self.unreplicatedBefore + (self.unreplicatedSince.map { self.hub.loop.now - $0 } ?? .zero)
        status.unreplicatedSeconds = UInt64(unreplicated.nanoseconds / 1_000_000_000)
        return status
    }
}

@available(*, unavailable)
extension ReplicationShell: Sendable {}

extension ReplicaPlacement.Member {
    fileprivate init(_ peer: LinkPeer, tags: [String: String]) {
        self.init(
            name: peer.name,
            zone: tags[ReplicaConfiguration.zoneTag],
            // Replication is never relayed, so a member that only a relay reaches cannot be a replica node.
            isLinked: peer.outgoing.phase == .up && peer.outgoing.via == nil,
            hasReplicas: tags[ReplicaConfiguration.countTag] != nil,
            isDraining: tags[ClusterService.drainingTag] != nil,
            hasStorage: tags[ReplicaConfiguration.storageTag] != nil
        )
        self.epoch = peer.epoch
        self.previousEpoch = tags[ReplicaConfiguration.lastBootEpochTag].flatMap { UInt64($0) }
    }
}

extension ReplicaSender.Ending {
    fileprivate var logText: String {
        switch self {
        case .unresponsive: "the replica node is unresponsive"
        case .dismissed: "the replica node is no longer available"
        case .missingBatch, .refused(.noReplica), .refused(.missingBatch): "the replica is incomplete"
        case .refused(.different): "the replica differs from the primary"
        case .refused(.diskShort): "the replica node's disk is low on space or failing"
        case .refused(.memoryShort): "the replica node is low on memory"
        case .refused(.unwilling): "the node is not accepting replicas"
        }
    }
}
