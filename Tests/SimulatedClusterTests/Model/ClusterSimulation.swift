import NIOCore
import Protocol
import TestSupport

@testable import Cluster
@testable import DunlinClusterCore
@testable import LocalBroker

/// A whole cluster in one thread. The production brokers, links, tables and migrations run on a virtual clock and
/// network, with simulated MQTT clients. The seed determines everything. See `docs/internals/simulator.md`.
final class ClusterSimulation: @unchecked Sendable {
    enum FaultProfile: String, CaseIterable {
        /// Links are slow and are reset, but no node is declared dead.
        case links
        /// Nodes pause for a while, and some are declared dead though they are alive.
        case pauses
        /// Processes are killed and hosts vanish. They return with their stored data, if any.
        case crashes
        /// Network paths between some or all nodes fail, in one or both directions.
        case partitions
        case all
        /// One host stays unreachable while an operator restarts, drains, adds and replaces other nodes.
        case outages
        /// All nodes stop or lose power and return one by one, or a node restarts behind a partition.
        case sites
        /// Two nodes with unreliable disks go through dozens of faults over weeks.
        case pair
        /// Machines are added, drained, replaced and forgotten during faults, under new and reused names and addresses.
        case machines

        /// Whether all nodes have disks and replicas, and an operator starts and stops them.
        var isOperated: Bool { [.outages, .sites, .pair, .machines].contains(self) }
    }

    let seed: UInt64
    let profile: FaultProfile
    var recordsTrace: Bool
    let isCompressed: Bool
    /// The number of replicas of each node.
    let replicas: Int
    var hasReplicas: Bool { self.replicas > 0 }
    /// If set, replaces the random faults: one node is killed, and then its first replica node after this many packets
    /// between the remaining nodes.
    let secondDeathAfter: Int?
    /// If true, replaces the random faults: one node is killed just as the clients of all others change nodes.
    let migratesAtDeath: Bool
    /// If set, replaces the random workload and faults.
    let script: Script?
    /// Nil except in the `pair` profile.
    let pair: PairSettings?
    var shardLayout: ShardLayout
    /// Whether the replica node had adopted all sessions before the second death.
    var wasFailoverOver = false
    let time = VirtualTime()
    let network: VirtualNetwork
    var generator: SplitMix64
    /// Disks have their own generator, so that an additional write does not use up a number that decides a fault.
    var diskGenerator: SplitMix64
    private(set) var nodes: [VirtualNode] = []
    private(set) var clients: [VirtualClient] = []
    private(set) lazy var membership = VirtualMembership(simulation: self)
    var ledger = ClusterLedger()
    var faults = FaultHistory()
    var openFaults: [(window: Int, isOver: () -> Bool)] = []
    private(set) var broken: String?
    private(set) var trace: [String] = []
    /// Whether the random workload and faults are still running.
    var isBusy = true
    /// Whether disconnected clients have stopped reconnecting.
    private(set) var isEnding = false
    /// `fullyLinkedAt` is the last time at which all links had been up for a while. `fullyLinkedSince` is the time
    /// since which they have all been up, or nil while one is down.
    var fullyLinkedAt: UInt64 = 0
    var fullyLinkedSince: UInt64?
    /// When the workload began.
    var startedAt: UInt64 = 0
    /// The subscriptions that each client makes in a new session.
    var wishes: [[(filter: String, qos: QoS)]] = []
    /// The topics that each client publishes to, with their QoS.
    var publishing: [[(topic: String, qos: QoS)]] = []

    /// Whether a link may be half-open, so that only a timeout reveals its failure.
    var hasUnresponsiveLinks = false
    /// The node that clients must not connect to, because their sessions may not exist on its side of the partition.
    var isolatedHost: VirtualNode?
    /// The index of the node that has used each boot epoch. The ledger identifies processes by their epoch alone.
    var epochNodes: [UInt64: Int] = [:]
    /// If true, findings never end the run, so that loss is still checked.
    var isSurvey = false
    var findings: [Finding] = []
    var tally = Tally()
    /// For each offline share group member, the time since which its first job could have gone to a connected member.
    var waitingJobs: [String: UInt64] = [:]
    /// A script's own assertions, run together with the general ones.
    var finalCheck: (() -> Void)?

    /// Whether all wall clocks are correct. A wrong clock can excuse a stale will, so some runs use only correct
    /// clocks.
    var hasAccurateClocks: Bool {
        self.script?.needsAccurateClocks ?? self.pair?.hasAccurateClocks ?? [2, 5].contains(Int(self.seed % 7))
    }

    private static let subscriberMax = 6
    static let sharedTopic = "r/all"

    init(
        seed: UInt64,
        profile: FaultProfile,
        secondDeathAfter: Int? = nil,
        migratesAtDeath: Bool = false,
        script: Script? = nil,
        shards: Int? = nil,
        recordsTrace: Bool = false
    ) throws {
        self.pair = profile == .pair ? PairSettings(seed: seed) : nil
        let preset: Int? = TestEnvironment.number("DUNLIN_SIMULATION_SHARDS").map { Int($0) }
        self.shardLayout = ShardLayout(
            seed: seed,
            count: script == .willBehindReplay ? 2 : shards ?? preset,
            isScripted: script != nil
        )
        self.script = script
        self.migratesAtDeath = migratesAtDeath
        self.secondDeathAfter = secondDeathAfter
        self.seed = seed
        self.profile = profile
        self.recordsTrace = recordsTrace
        self.generator = SplitMix64(seed: seed)
        self.diskGenerator = SplitMix64(seed: seed.byteSwapped)
        self.network = VirtualNetwork(time: self.time, seed: self.generator.next(), splitsReads: profile != .pair)
        // Enable compression more often in runs whose event loops stall, because stalls make compression jobs finish
        // out of order.
        let compressedShare: Int = self.shardLayout.stallNanosecondsMax > 0 ? 3 : 1
        self.isCompressed = Int.random(in: 0..<8, using: &self.generator) < compressedShare
        guard script == nil else {
            self.replicas = script?.replicas ?? 1
            self.ledger.isScripted = true
            self.ledger.areAllNodesAlive = false
            let hasDisk = script?.needsDisks == true || seed % 2 == 0 && script != .rollbackWithoutStorage
            let count: Int = script == .healthyPair ? 2 : script == .reconnectStorm ? 6 : 3
            self.nodes = (0..<count).map { VirtualNode(index: $0, hasDisk: hasDisk, simulation: self) }
            return
        }
        guard !profile.isOperated else {
            let count =
                profile == .pair ? 2 : Int.random(in: (profile == .machines ? 3 : 2)...5, using: &self.generator)
            self.replicas = seed % 5 == 0 ? min(2, count - 1) : 1
            for _ in 0..<count { _ = self.addNode() }
            self.makeClients()
            return
        }
        let hasReplicas = Int.random(in: 0..<3, using: &self.generator) > 0 || migratesAtDeath
        var count = [2, 2, 3, 3, 3, 4, 5, 7][Int.random(in: 0..<8, using: &self.generator)]
        if secondDeathAfter != nil || migratesAtDeath { count = 3 + count % 2 }
        let wanted = seed % 9 == 0 ? 3 : seed % 3 == 0 ? 2 : 1
        self.replicas = secondDeathAfter != nil ? 2 : hasReplicas ? min(wanted, count - 1) : 0
        let isStoring = self.chance(50)
        for index in 0..<count {
            let hasDisk =
                isStoring && self.chance(secondDeathAfter != nil || migratesAtDeath ? 100 : self.hasReplicas ? 95 : 85)
            self.nodes.append(VirtualNode(index: index, hasDisk: hasDisk, simulation: self))
        }
        self.makeClients()
    }

    private func makeClients() {
        let topics = ["t/0", "t/1", "w/a/x", "w/b/x", "w/a/y", "s/0", "s/1"]
        let isSharing = self.chance(40)
        for index in 0..<Int.random(in: 2...(self.pair == nil ? Self.subscriberMax : 2), using: &self.generator) {
            let isPersistent = self.chance(60) || self.migratesAtDeath
            self.clients.append(VirtualClient(index: index, isPersistent: isPersistent, simulation: self))
            var filters = self.chance(50) ? ["t/0"] : ["t/0", "t/1"]
            if self.chance(50) { filters.append(self.pick(["w/+/x", "w/#", "w/a/+", "w/a/x"])) }
            if self.chance(60), !isSharing { filters.append(self.pick(["$share/g/s/#", "$share/h/s/0"])) }
            if self.chance(30) { filters.append("r/#") }
            if self.chance(50) || self.migratesAtDeath { filters.append("\(Self.willTopic)#") }
            self.wishes.append(
                filters.map { ($0, self.pick([.atMostOnce, .atLeastOnce, .exactlyOnce, .exactlyOnce])) }
            )
            // All subscribers join one share group, none of them at QoS 0.
            if isSharing {
                self.wishes[index].append(("$share/g/s/#", self.pick([.atLeastOnce, .exactlyOnce])))
            }
            self.publishing.append([])
        }
        for publisher in 0..<Int.random(in: 1...(self.pair == nil ? 3 : 1), using: &self.generator) {
            let index = self.clients.count
            self.clients.append(VirtualClient(index: index, isPersistent: self.chance(70), simulation: self))
            self.wishes.append([])
            var plan: [(topic: String, qos: QoS)] = topics.map {
                ($0, self.pick([.atMostOnce, .atLeastOnce, .exactlyOnce]))
            }
            // Two retained topics have one writer, so that their last value is known. All publishers write to the
            // third.
            plan += ["r/\(publisher)", "r/x\(publisher)", Self.sharedTopic].map { ($0, .atLeastOnce) }
            self.publishing.append(plan)
        }
        for client in self.clients where self.chance(50) { client.willDelaySeconds = self.pick([0, 0, 1, 2]) }
        for client in self.clients where self.migratesAtDeath { client.willDelaySeconds = 0 }
        for client in self.clients where client.willDelaySeconds != nil && !self.migratesAtDeath {
            client.reportsPresence = self.hasAccurateClocks || client.index.isMultiple(of: 2)
        }
        for client in self.clients { client.pubAckDelayMilliseconds = self.pick([0, 0, 1, 5, 15, 50]) }
        if self.hasExtraWork { self.downgradeSubscribers() }
        self.ledger.clients = self.clients.map { _ in ClusterLedger.Client() }
        self.ledger.areAllNodesAlive = self.profile == .links
    }

    // MARK: Randomness

    func random(_ milliseconds: ClosedRange<Double>) -> UInt64 {
        UInt64(Double.random(in: milliseconds, using: &self.generator) * 1e6)
    }

    func chance(_ percent: Int) -> Bool { Int.random(in: 0..<100, using: &self.generator) < percent }

    func pick<Element>(_ all: [Element]) -> Element { all[Int.random(in: all.indices, using: &self.generator)] }

    func plan(in milliseconds: ClosedRange<Double>, _ body: @escaping () -> Void) {
        self.time.plan(at: self.time.now + self.random(milliseconds), body)
    }

    func run(milliseconds: Double) { self.time.run(until: self.time.now + UInt64(milliseconds * 1e6)) }

    // MARK: The trace

    func log(_ line: @autoclosure () -> String) {
        guard self.recordsTrace else { return }
        self.trace.append("\(self.time.now / 1_000_000).\(self.time.now / 1_000 % 1_000) \(line())")
    }

    func reportViolation(_ rule: String) {
        guard self.broken == nil else { return }
        self.broken = rule
        self.log("BROKEN: \(rule)")
    }

    // MARK: Nodes

    var living: [VirtualNode] { self.nodes.filter(\.isAlive) }

    /// All nodes except those that are gone for good.
    var members: [VirtualNode] { self.nodes.filter { !$0.isRetired } }

    /// Whether the guarantee for `--data` applies.
    var isDurable: Bool { self.nodes.allSatisfy { $0.disk != nil } }

    /// The nodes that clients choose from.
    var connectable: [VirtualNode] {
        guard self.profile.isOperated else { return self.living }
        return self.nodes.filter { $0.isServing && $0 !== self.isolatedHost }
    }

    /// Adds a host with an empty disk, without starting it.
    func addNode() -> VirtualNode {
        let node = VirtualNode(index: self.nodes.count, hasDisk: true, simulation: self)
        self.nodes.append(node)
        return node
    }

    func start(_ node: VirtualNode) {
        guard !node.isAlive, node.start == nil else { return }
        self.noteReturn(of: node)
        node.begin()
    }

    func onStarted(_ node: VirtualNode) {
        self.log("\(node.name) starts\(node.disk == nil ? "" : " with what it has stored")")
        if node.disk != nil { self.ledger.storing.insert(node.epoch) }
        self.faults.starts[node.epoch] = (node: node.index, time: self.time.now)
        self.membership.onStarted(node)
    }

    /// Whether each kill waits until all nodes have complete replicas, so that nothing may be lost. This is true of
    /// most clusters with replicas.
    var killsOneAtATime: Bool { self.profile == .crashes && self.ledger.hasReplicas && self.seed % 4 != 0 }

    func end(_ node: VirtualNode, notifiesPeers: Bool) {
        guard let process = node.process else { return }
        self.log("\(node.name) \(node.hasLeft ? "exits" : notifiesPeers ? "is killed" : "vanishes")")
        let wasReplicated = self.hasReplicas && !self.mayLackReplica
        self.noteOutage(of: node)
        self.ledger.deaths[process.epoch] = self.time.now
        self.noteExit(of: node, process, wasReplicated: wasReplicated)
        self.noteLostShares(of: process)
        node.end()
        if !notifiesPeers {
            node.losePower()
            self.network.unresponsive.insert(node.site)
        }
        self.network.end(node.site, notifiesPeers: notifiesPeers)
        self.membership.updateAllViews()
        // The node's clients notice the dead connection after a while.
        for client in self.clients where client.node === node {
            let connection = client.connection
            self.plan(in: 500...2_000) { if client.connection == connection { client.drop() } }
        }
    }

    /// Whether some session exists on only one node. After a death, it takes a while to replicate all sessions again.
    var lacksReplicas: Bool {
        !self.network.unresponsive.isEmpty
            || self.ledger.deaths.values.contains { self.time.now - $0 < Self.exposureTime }
            || self.living.contains { node in
                guard let failover = node.process?.failover else { return true }
                return failover.lacksReplicaNode() || failover.promotedReplicas.values.contains { !$0.isOver }
            }
    }

    // MARK: Clients

    /// The clients that reconnect when they lose their connections.
    var regularClients: [VirtualClient] { self.clients.filter { !$0.neverReturns } }

    /// Adds a client that subscribes to nothing.
    func addClient(name: String? = nil, isPersistent: Bool = false) -> VirtualClient {
        let client = VirtualClient(index: self.clients.count, name: name, isPersistent: isPersistent, simulation: self)
        self.clients.append(client)
        self.wishes.append([])
        self.publishing.append([])
        self.ledger.clients.append(ClusterLedger.Client())
        return client
    }

    /// Stops disconnected clients from reconnecting.
    func endClients() { self.isEnding = true }
}
