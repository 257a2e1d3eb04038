import LocalBroker
import NIOCore
import Testing

@testable import Cluster
@testable import DunlinClusterCore
@testable import DunlinStorage

/// Simulates one primary and two possible replica nodes over connections that break. The seed determines a run.
struct ReplicaSimulation {
    /// An operation for a member's replica store.
    private enum Job {
        case apply(ReplicaReceiver.Batch)
        case compare(ReplicaComparison)
    }

    /// A member and the connection to it.
    private struct Node {
        var receiver = ReplicaReceiver(epoch: 1)
        var replica = ModelStore()
        /// The position of the last batch that was applied to the replica.
        var position: ReplicaPosition?
        /// The operations that the store has not yet run.
        var pending: [Job] = []
        var isWanted = false
        var isConnected = false
        var isDraining = false
        /// Whether the member has no replica. The primary may not know that yet.
        var isEmpty = true
        var toNode: [ByteBuffer] = []
        var toPrimary: [ByteBuffer] = []
    }

    /// An item that the storage writer has submitted and the primary's loop has not yet taken.
    private enum Submitted {
        case stored(UInt64, ByteBuffer)
        case page(ReplicaPage, generation: UInt64)
    }

    private var random: RandomChanges
    private var hasFaults = true
    private var now = NIODeadline.uptimeNanoseconds(0)
    private var primary: ReplicaSet
    private var nodes = ["b": Node(), "c": Node()]
    private var store = ModelStore()
    private var batch: UInt64 = 7
    /// The primary's replicated contents after each batch.
    private var history: [UInt64: ModelStore] = [:]
    private var submitted: [Submitted] = []
    private var reads: [(read: StorageRead, generation: UInt64)] = []
    private(set) var released: UInt64 = 7
    /// How often a replica came into sync, and how often one was abandoned.
    private(set) var inSyncCount = 0
    private(set) var givenUpCount = 0
    /// How many pages were compared, and how many of them differed.
    private(set) var comparedCount = 0
    private(set) var differentCount = 0

    init(seed: UInt64) {
        self.random = RandomChanges(seed: seed)
        var limits = ReplicaSender.Limits()
        limits.bytesMax = 6_000
        limits.frameBytes = 400
        limits.pageCountMax = 20
        limits.comparisonInterval = .milliseconds(20)
        limits.comparisonPause = .milliseconds(20)
        self.primary = ReplicaSet(primary: .init(name: "a"), count: 1, stored: self.batch, limits: limits)
        for _ in 0..<100 { self.store.apply([self.random.change()]) }
        self.history[self.batch] = self.store.replicated
    }

    /// Runs `steps` steps with faults, and then runs without faults until a replica has everything.
    mutating func run(steps: Int) throws {
        try self.changeMembers()
        for _ in 0..<steps {
            self.now = self.now + .milliseconds(self.random.number(0...4))
            if self.random.number(0...399) == 0 { try self.fail() }
            try self.step()
        }
        self.hasFaults = false
        for name in self.names { self.nodes[name]?.isDraining = false }
        try self.changeMembers()
        try self.settle()
    }

    /// Deletes a row from an in-sync replica, and runs until there is a correct replica again.
    mutating func loseValue() throws {
        let names = self.primary.replicas.filter { $0.phase == .inSync }.map(\.name)
        let name = try #require(names.first)
        let keys = try #require(self.nodes[name]).replica.values.keys.filter { $0.table != .settings }
        let key = try #require(keys.min { "\($0)" < "\($1)" })
        self.nodes[name]?.replica.apply([.delete(key)])
        try self.settle()
    }

    private mutating func settle() throws {
        var rounds = 0
        while !self.isSettled {
            rounds += 1
            try #require(rounds < 100_000, "no backup gets in step")
            self.now = self.now + .milliseconds(1)
            try self.step(writes: false)
        }
        #expect(self.released == self.batch)
    }

    private var names: [String] { ["b", "c"] }

    /// Whether a replica is in sync and has applied the last batch.
    private var isSettled: Bool {
        !self.primary.lacksInSyncReplica && self.released == self.batch && self.submitted.isEmpty
            && self.primary.replicas.allSatisfy { name, phase, _ in
                phase == .inSync && self.nodes[name]?.receiver.applied?.batch == self.batch
                    && self.nodes[name]?.replica == self.store.replicated
            }
    }

    // MARK: Steps

    private mutating func step(writes: Bool = true) throws {
        let name = self.names[self.random.number(0...1)]
        let count = self.random.number(1...8)
        switch self.random.number(0...11) {
        case 0...1: if writes, self.primary.mayStore { self.write() }
        case 2: self.read()
        case 3...4: try self.submit()
        case 5...6: for _ in 0..<count { try self.deliverToNode(name) }
        case 7...8: for _ in 0..<count { try self.deliverToPrimary(name) }
        case 9...10: for _ in 0..<count { self.apply(name) }
        default:
            self.connect(name)
            try self.perform(self.primary.onTime(self.now))
        }
        #expect(self.primary.violatedInvariant == nil)
    }

    private mutating func write() {
        var changes = (0..<self.random.number(0...5)).map { _ in self.random.change() }
        changes.append(.put(.retained(Stored.Retained(topic: [1], record: [2], stamp: self.batch))))
        changes.append(.put(.setting(Stored.Setting(name: "clock", value: "\(self.batch)"))))
        self.batch += 1
        self.store.apply(changes)
        self.history[self.batch] = self.store.replicated
        self.submitted.append(.stored(self.batch, ReplicatedChanges.encode(changes)))
    }

    private mutating func read() {
        guard !self.reads.isEmpty else { return }
        let (read, generation) = self.reads.removeFirst()
        // A storage may give fewer values than it was asked for.
        let values = self.store.page(read.table, after: read.after, limit: self.random.number(1...read.limit))
        let isLast = values.last.map { self.store.page(read.table, after: $0.key, limit: 1).isEmpty } ?? true
        self.submitted.append(.page(ReplicaPage(values, isLast: isLast), generation: generation))
    }

    private mutating func submit() throws {
        guard !self.submitted.isEmpty else { return }
        switch self.submitted.removeFirst() {
        case .stored(let batch, let changes):
            try self.perform(self.primary.onStored(batch: batch, changes: changes, now: self.now))
        case .page(let page, let generation):
            try self.perform(self.primary.onRead(page, generation: generation, now: self.now))
        }
    }

    private mutating func perform(_ instructions: [ReplicaSet.Instruction]) throws {
        for instruction in instructions {
            switch instruction {
            case .connect(let name): self.nodes[name]?.isWanted = true
            case .disconnect(let name):
                // Frames that were sent earlier may still arrive.
                if self.random.number(0...1) == 0 {
                    while self.nodes[name]?.toNode.isEmpty == false { try self.deliverToNode(name) }
                }
                self.nodes[name]?.isWanted = false
                self.disconnect(name)
            case .send(let message, let name):
                guard self.nodes[name]?.isConnected == true else { continue }
                self.nodes[name]?.toNode.append(Self.bytes(.replication(message)))
            case .read(let read, let generation): self.reads.append((read, generation))
            case .replicated(let through): self.check(through)
            case .inSync: self.inSyncCount += 1
            case .givenUp: self.givenUpCount += 1
            }
        }
    }

    /// Checks that every in-sync replica has the batches that are reported as replicated.
    private mutating func check(_ through: UInt64) {
        #expect(through > self.released && through <= self.batch)
        self.released = through
        for (name, phase, _) in self.primary.replicas where phase == .inSync {
            guard let node = self.nodes[name], !node.isEmpty else { continue }
            guard let applied = node.receiver.applied else {
                // The member has just refused the replica, and the refusal has not reached the primary yet.
                continue
            }
            #expect(applied.batch >= through)
            #expect(node.replica == self.history[applied.batch])
        }
    }

    // MARK: Members

    private mutating func connect(_ name: String) {
        guard var node = self.nodes[name], node.isWanted, !node.isConnected else { return }
        node.isConnected = true
        node.toPrimary = [Self.bytes(.replicated(node.receiver.onConnected(epoch: 1)))]
        self.nodes[name] = node
    }

    /// Closes the connection and loses all frames in flight.
    private mutating func disconnect(_ name: String) {
        self.nodes[name]?.isConnected = false
        self.nodes[name]?.toNode = []
        self.nodes[name]?.toPrimary = []
    }

    private mutating func deliverToNode(_ name: String) throws {
        guard var node = self.nodes[name], !node.toNode.isEmpty else { return }
        guard case .replication(let message) = try Self.frame(node.toNode.removeFirst()) else { return }
        let shortage: ReplicaRefusal? = self.hasFaults && self.random.number(0...9_999) == 0 ? .diskShort : nil
        switch try node.receiver.onMessage(message, shortage: shortage) {
        case .nothing: break
        case .response(let response): node.toPrimary.append(Self.bytes(.replicated(response)))
        case .apply(let batch): node.pending.append(.apply(batch))
        case .compare(let page): node.pending.append(.compare(page))
        case .delete(let response):
            node.pending = []
            node.replica = ModelStore()
            node.position = nil
            if let response { node.toPrimary.append(Self.bytes(.replicated(response))) }
        }
        self.nodes[name] = node
    }

    private mutating func deliverToPrimary(_ name: String) throws {
        guard let bytes = self.nodes[name]?.toPrimary.first else { return }
        self.nodes[name]?.toPrimary.removeFirst()
        guard case .replicated(let response) = try Self.frame(bytes) else { return }
        try self.perform(self.primary.onResponse(response, from: name, now: self.now))
    }

    private mutating func apply(_ name: String) {
        guard var node = self.nodes[name], !node.pending.isEmpty else { return }
        var response: ReplicationResponse?
        switch node.pending.removeFirst() {
        case .apply(let batch):
            if batch.isFirst {
                node.replica = ModelStore()
                node.isEmpty = false
            }
            node.replica.apply(batch.changes)
            node.position = batch.position
            response = node.receiver.onApplied(batch)
        case .compare(let page):
            guard node.position == page.position else { break }
            self.comparedCount += 1
            let found = node.replica.page(page.table, after: page.after, limit: page.count).map(\.key)
            guard page.difference(from: found) != nil else { break }
            self.differentCount += 1
            response = node.receiver.onCompared(page, .different)
        }
        if let response, node.isConnected { node.toPrimary.append(Self.bytes(.replicated(response))) }
        self.nodes[name] = node
    }

    // MARK: Faults

    private mutating func fail() throws {
        let name = self.names[self.random.number(0...1)]
        switch self.random.number(0...9) {
        case 0...4: self.breakConnection(name)
        case 5:
            self.breakConnection(name)
            self.now = self.now + .milliseconds(2_500)
        case 6:
            self.nodes[name]?.isDraining.toggle()
            try self.changeMembers()
        case 7: self.now = self.now + .seconds(31)
        case 8: self.restart(name, keepsReplica: true)
        default: self.restart(name, keepsReplica: false)
        }
    }

    private mutating func breakConnection(_ name: String) {
        guard self.nodes[name]?.isConnected == true else { return }
        self.disconnect(name)
        self.primary.onDisconnected(name, now: self.now)
    }

    private mutating func restart(_ name: String, keepsReplica: Bool) {
        self.breakConnection(name)
        guard var node = self.nodes[name] else { return }
        node.pending = []
        if keepsReplica {
            let before = node.receiver
            node.receiver = ReplicaReceiver(epoch: 1, applied: before.applied, isComplete: before.isComplete)
        } else {
            node.receiver = ReplicaReceiver(epoch: 1)
            node.replica = ModelStore()
            node.position = nil
            node.isEmpty = true
        }
        self.nodes[name] = node
    }

    private mutating func changeMembers() throws {
        let members = self.names.map {
            ReplicaPlacement.Member(name: $0, isDraining: self.nodes[$0]?.isDraining ?? false)
        }
        try self.perform(self.primary.onMembers(members, now: self.now))
    }

    // MARK: Frames

    private static func bytes(_ frame: LinkFrame) -> ByteBuffer {
        var buffer = ByteBuffer()
        frame.encode(into: &buffer)
        return buffer
    }

    private static func frame(_ bytes: ByteBuffer) throws -> LinkFrame? {
        var decoder = LinkFrameDecoder(frameBytesMax: 16 << 20)
        decoder.buffer = bytes
        return try decoder.next()
    }
}
