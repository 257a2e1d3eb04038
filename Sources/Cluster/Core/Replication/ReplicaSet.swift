package import DunlinStorage
package import NIOCore

/// A primary's replica nodes: which they are, which are in sync, and up to which batch clients may be acknowledged.
///
/// An acknowledged message must survive the loss of the node that acknowledged it. Each node, as a *primary*, therefore
/// sends every *batch* that its storage writes to one or more *replica nodes*. A *replica* contains the sessions,
/// subscriptions, messages, deliveries, QoS 2 receipts and wills, and the primary's position in each peer's stream. It
/// omits retained messages, which every node has. Replication uses a connection of its own (`ReplicationLink`), so that
/// it and the messages cannot block each other.
///
/// The invariant: a batch is *released*, which lets its acknowledgements go out, only when every in-sync replica has
/// confirmed it. Any in-sync replica can thus be promoted without loss (see `PromotionShell`).
///
/// ```text
/// storage writer            primary's link loop              replica node
///   │                             │◀── replicated: none ───────│  `ReplicaPlacement` has selected the node
///   │── page 1 ──────────────────▶│── replication ────────────▶│  starts an empty replica
///   │── batch 7 ─────────────────▶│── replication ────────────▶│  nothing waits for this replica yet
///   │── last page ───────────────▶│── replication ────────────▶│  the replica is complete
///   │                             │◀── replicated ─────────────│  and now in sync
///   │── batch 8 ─────────────────▶│── replication ────────────▶│
///   │◀── released ────────────────│◀── replicated ─────────────│  PUBACKs for batch 8 go out
/// ```
///
/// Each attempt to build a replica is a *generation*, with its own `ReplicaSender`. On the replica node,
/// `HostedReplicas` receives the frames and `ReplicaStore` writes them.
///
/// Failures:
/// - The connection breaks. The primary keeps batches until they are confirmed, and resumes at the position that the
///   replica node reports.
/// - The replica falls behind. The storage writer pauses while `mayStore` is false.
/// - The replica node is unresponsive or refuses, because it is short of disk or memory or is stopping. The primary
///   gives it up and chooses again.
/// - The replica lacks a batch, or differs from the primary's storage. A new generation rebuilds it. The replica node
///   keeps its previous complete replica until then.
/// - No replica is in sync (`lacksInSyncReplica`). Depending on `--without-replica`, batches are released at once or
///   wait for the next replica.
/// - A better replica node appears. The one that it replaces stays in use until the new one is in sync.
///
/// A former replica node must not promote its stale replica. Whenever a replica is complete, and on each new link, the
/// primary therefore sends `replicatedElsewhere` to the other members. A partitioned node can miss that message, so
/// proof of the primary's death triggers an immediate promotion in only two cases. Either the node has received a
/// replication frame within the last 2 s, which is how long a primary waits for an unresponsive replica node, or all
/// other members have reported the failovers that they know of.
///
/// A value without I/O or clock. `ReplicationShell` opens the connections and reads the storage.
package struct ReplicaSet: Sendable {
    package enum Instruction: Hashable, Sendable {
        /// Open a replication connection to this member, and reopen it whenever it breaks.
        case connect(String)
        case disconnect(String)
        case send(ReplicationMessage, to: String)
        /// Read a page. The result must name the generation, and follow all batches that were written before it.
        case read(StorageRead, generation: UInt64)
        /// Release the acknowledgements that wait for these batches.
        case replicated(through: UInt64)
        case inSync(String)
        case givenUp(String, ReplicaSender.Ending)
    }

    private struct ReplicaNode: Sendable {
        var name: String
        var sender: ReplicaSender
        var isInSync: Bool { self.sender.phase == .inSync }
    }

    private let count: Int
    /// Acknowledgements go out even while no replica is in sync.
    private let allowsNoReplica: Bool
    private let limits: ReplicaSender.Limits
    private var placement: ReplicaPlacement
    private var replicaNodes: [ReplicaNode] = []
    private var generation: UInt64 = 0
    /// The last batch that the storage has written, and the last one that has been released.
    private var stored: UInt64
    package private(set) var released: UInt64

    /// - Parameters:
    ///   - count: the configured number of replicas.
    ///   - allowsNoReplica: whether acknowledgements go out while no replica is in sync.
    ///   - stored: the last batch that the storage has written.
    package init(
        primary: ReplicaPlacement.Member,
        count: Int,
        allowsNoReplica: Bool = true,
        stored: UInt64,
        limits: ReplicaSender.Limits = ReplicaSender.Limits()
    ) {
        self.count = count
        self.allowsNoReplica = allowsNoReplica
        self.limits = limits
        self.placement = ReplicaPlacement(primary: primary, count: count)
        self.stored = stored
        self.released = stored
    }

    /// No replica is in sync, so a message that is acknowledged now exists only on this node.
    package var lacksInSyncReplica: Bool { !self.replicaNodes.contains(where: \.isInSync) }

    /// Whether the in-sync replicas span fewer zones than they could.
    package var lacksZones: Bool {
        self.placement.couldSpanMoreZones(than: self.replicaNodes.filter(\.isInSync).map(\.name))
    }

    /// Whether the storage may write the next batch. If not, it must wait for the replicas to catch up.
    package var mayStore: Bool { !self.replicaNodes.contains(where: \.sender.isFull) }

    /// The members that have a replica or are receiving one, with the phase and the last confirmed batch of each.
    package var replicas: [(name: String, phase: ReplicaSender.Phase, batch: UInt64)] {
        self.replicaNodes.map { ($0.name, $0.sender.phase, $0.sender.confirmed.batch) }
    }

    // MARK: Events

    /// Sets the list of all other live members.
    package mutating func onMembers(_ members: [ReplicaPlacement.Member], now: NIODeadline) -> [Instruction] {
        // Dismiss the members that cannot have kept their replicas. The connection may not show the loss, because a
        // replaced machine can leave its connection half-open.
        let retained = members.filter(self.placement.retainsReplicas).map(\.name)
        self.placement.onMembers(members, now: now)
        var instructions: [Instruction] = []
        for node in self.replicaNodes where !retained.contains(node.name) {
            instructions += self.execute([.givenUp(.dismissed)], of: node.name, now)
        }
        return instructions + self.update(now)
    }

    /// The storage has written a batch.
    ///
    /// - Parameter changes: in the form of `ReplicatedChanges`.
    package mutating func onStored(batch: UInt64, changes: ByteBuffer, now: NIODeadline) -> [Instruction] {
        self.stored = batch
        return self.forEach(now) { $0.onStored(batch: batch, changes: changes, now: now) }
    }

    package mutating func onRead(_ page: ReplicaPage, generation: UInt64, now: NIODeadline) -> [Instruction] {
        self.forEach(now) { $0.generation == generation ? $0.onRead(page, now: now) : [] }
    }

    /// A `replicated` frame has arrived on the current connection to this member.
    ///
    /// - Throws: `LinkError` if the connection must be closed.
    package mutating func onResponse(
        _ response: ReplicationResponse,
        from name: String,
        now: NIODeadline
    ) throws(LinkError) -> [Instruction] {
        guard let index = self.replicaNodes.firstIndex(where: { $0.name == name }) else { return [] }
        let wasInSync = self.replicaNodes[index].isInSync
        let instructions = try self.replicaNodes[index].sender.onResponse(response, now: now)
        let isNew = !wasInSync && self.replicaNodes[index].isInSync
        return (isNew ? [.inSync(name)] : []) + self.execute(instructions, of: name, now) + self.update(now)
    }

    package mutating func onDisconnected(_ name: String, now: NIODeadline) {
        guard let index = self.replicaNodes.firstIndex(where: { $0.name == name }) else { return }
        self.replicaNodes[index].sender.onDisconnected(now: now)
    }

    /// Checks the timeouts and reviews the choice of replica nodes. Call this method a few times a second.
    package mutating func onTime(_ now: NIODeadline) -> [Instruction] {
        self.placement.onTime(now)
        return self.forEach(now) { $0.onTime(now) }
    }

    // MARK: Details

    private mutating func forEach(
        _ now: NIODeadline,
        _ body: (inout ReplicaSender) -> [ReplicaSender.Instruction]
    ) -> [Instruction] {
        var all: [(name: String, instructions: [ReplicaSender.Instruction])] = []
        for index in self.replicaNodes.indices {
            all.append((self.replicaNodes[index].name, body(&self.replicaNodes[index].sender)))
        }
        return all.flatMap { self.execute($0.instructions, of: $0.name, now) } + self.update(now)
    }

    private mutating func execute(
        _ instructions: [ReplicaSender.Instruction],
        of name: String,
        _ now: NIODeadline
    ) -> [Instruction] {
        guard let index = self.replicaNodes.firstIndex(where: { $0.name == name }) else { return [] }
        let generation = self.replicaNodes[index].sender.generation
        let hadData: Bool = self.replicaNodes[index].sender.confirmed.page > 0
        return instructions.flatMap { instruction -> [Instruction] in
            switch instruction {
            case .send(let message): return [.send(message, to: name)]
            case .read(let read): return [.read(read, generation: generation)]
            case .givenUp(let ending):
                self.replicaNodes.removeAll { $0.name == name }
                self.placement.onGivenUp(name, ending, hadData: hadData, now: now)
                return [.givenUp(name, ending), .disconnect(name)]
            }
        }
    }

    /// Starts and ends replicas to match `placement`, and releases the batches that need not wait any longer.
    private mutating func update(_ now: NIODeadline) -> [Instruction] {
        var instructions: [Instruction] = []
        let chosen = self.placement.chosen
        let areAllInSync =
            chosen.count == self.count
            && chosen.allSatisfy { name in self.replicaNodes.contains { $0.name == name && $0.isInSync } }
        for node in self.replicaNodes where !chosen.contains(node.name) && (areAllInSync || !node.isInSync) {
            instructions += [.send(.dismissal, to: node.name), .disconnect(node.name)]
            self.replicaNodes.removeAll { $0.name == node.name }
        }
        for name in chosen where !self.replicaNodes.contains(where: { $0.name == name }) {
            self.generation += 1
            let sender = ReplicaSender(generation: self.generation, stored: self.stored, limits: self.limits, now: now)
            self.replicaNodes.append(ReplicaNode(name: name, sender: sender))
            instructions.append(.connect(name))
        }
        let through =
            self.replicaNodes.filter(\.isInSync).map(\.sender.confirmed.batch).min()
            ?? (self.allowsNoReplica ? self.stored : self.released)
        if through > self.released {
            self.released = through
            instructions.append(.replicated(through: through))
        }
        return instructions
    }

    package var violatedInvariant: String? {
        var generation: UInt64 = 0
        for node in self.replicaNodes {
            if node.sender.generation <= generation { return "replica generations do not increase" }
            generation = node.sender.generation
            if let violation = node.sender.violatedInvariant { return "\(node.name): \(violation)" }
        }
        return self.released <= self.stored ? nil : "a batch was released before it was stored"
    }
}
