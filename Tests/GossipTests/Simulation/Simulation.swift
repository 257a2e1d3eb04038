import NIOCore

@testable import Gossip

/// A cluster that runs on one thread under a virtual clock. The seed alone determines a run.
///
/// This file has the nodes and the clock, and `Simulation+network` has the network.
final class Simulation {
    final class Node {
        var core: GossipCore
        /// The names of this node's seeds, which are resolved again for each attempt.
        let seeds: [String]
        /// Whether the process runs.
        var isUp = true
        /// Whether the host is up. A host without the process refuses connections, and one that is down does not
        /// respond.
        var isHostUp = true
        /// The end of the process's stall, if any. Input is buffered until then.
        var pausedUntil: NIODeadline?
        var backlog: [Agenda.Input] = []
        var backlogDatagrams = 0
        var openStreams: Set<StreamID> = []
        var deadline = NIODeadline.distantFuture
        var wakesAt = NIODeadline.distantFuture
        var events: [(time: NIODeadline, event: MembershipEvent)] = []
        var serf: [SerfDirective] = []
        var hasFinishedLeave = false

        init(_ core: GossipCore, seeds: [String]) {
            self.core = core
            self.seeds = seeds
        }

        var name: String { self.core.name }
        var address: NodeAddress { self.core.settings.address }
        var isPaused: Bool { self.pausedUntil != nil }
        var alive: [String] { self.core.members.filter { $0.state == .alive }.map(\.name).sorted() }

        func time(of isWanted: (MembershipEvent) -> Bool, after start: NIODeadline) -> TimeAmount? {
            self.events.first { $0.time >= start && isWanted($0.event) }.map { $0.time - start }
        }

        func count(of isWanted: (MembershipEvent) -> Bool) -> Int { self.events.count { isWanted($0.event) } }
    }

    let seed: UInt64
    var now = NIODeadline.uptimeNanoseconds(1_000_000_000)
    var faultProfile = FaultProfile()
    /// Whether all traffic from the first address to the second is blocked.
    var blocksTraffic: (NodeAddress, NodeAddress) -> Bool = { _, _ in false }
    /// Like `blocksTraffic`, but only for datagrams.
    var blocksDatagrams: (NodeAddress, NodeAddress) -> Bool = { _, _ in false }
    private(set) var nodes: [Node] = []
    /// The node that last had each address.
    var hosts: [NodeAddress: Node] = [:]
    var packets = 0
    var packetBytes = 0
    var generator: SeededGenerator
    var agenda = Agenda()
    /// Whether nodes use Lifeguard. It is turned off for the comparison with plain SWIM.
    var usesLifeguard = true
    /// Whether departed members get rejoin probes.
    var sendsRejoinProbes = true
    /// Called for every event, whether or not `keepsEvents` is set.
    var onEvent: ((Node, MembershipEvent) -> Void)?
    var keepsEvents = true
    /// Whether to record a trace in `trace`, one line per event.
    var isTracing = false
    private(set) var trace: [String] = []
    /// A hash of the times and sizes of all inputs to the nodes. Runs with the same digest are identical.
    private(set) var digest: UInt64 = 0xcbf2_9ce4_8422_2325

    init(seed: UInt64) {
        self.seed = seed
        self.generator = SeededGenerator(seed: seed)
    }

    // MARK: Nodes

    static func address(_ index: Int) -> NodeAddress {
        NodeAddress(bytes: [10, 0, UInt8(index >> 8), UInt8(index & 0xff)], port: 7_946)!
    }

    /// Starts a node.
    ///
    /// - Parameters:
    ///   - clockOffset: The error of its clock, in seconds.
    ///   - rememberedMembers: The members that it remembers from its previous run.
    @discardableResult
    func add(
        _ name: String,
        at index: Int,
        seeds: [String] = [],
        profile: GossipProfile = .lan,
        epoch: UInt64 = 1,
        clockOffset: Int64 = 0,
        rememberedMembers: [RememberedMember] = []
    ) -> Node {
        var settings = GossipCore.Settings(
            name: name,
            address: Self.address(index),
            bootEpoch: epoch,
            incarnation: UInt32(1_700_000_000 + Int64(self.now.uptimeNanoseconds / 1_000_000_000) + clockOffset),
            profile: profile,
            seedCount: seeds.count,
            rememberedMembers: rememberedMembers,
            randomSeed: self.generator.next()
        )
        settings.usesLifeguard = self.usesLifeguard
        settings.sendsRejoinProbes = self.sendsRejoinProbes
        let node = Node(GossipCore(settings, now: self.now), seeds: seeds)
        self.nodes.append(node)
        self.hosts[node.address] = node
        self.drive(node) { $0.start(now: $1) }
        return node
    }

    /// Starts the nodes n1, n2 and so on, with n1 as their seed, and runs until they converge.
    func startCluster(_ count: Int, profile: GossipProfile = .lan) -> Bool {
        for index in 1...count {
            self.add("n\(index)", at: index, seeds: index == 1 ? [] : ["n1"], profile: profile)
        }
        return self.run(until: { self.isConverged }, every: .milliseconds(20), atMost: .seconds(20))
    }

    /// Creates a cluster that has already converged and has nothing to broadcast. The cost of joining grows with the
    /// square of the cluster's size, which is too slow for large clusters in tests that are not about joining.
    func settledCluster(_ count: Int, profile: GossipProfile = .lan) {
        for index in 1...count { self.add("n\(index)", at: index, profile: profile) }
        let peers = self.nodes.compactMap { node in
            VersionVector(validating: VersionVector.own.bytes).map {
                Peer(node.core.ownAlive, node.address, $0, now: self.now)
            }
        }
        for node in self.nodes {
            node.core.hasMergedPeerState = true
            for peer in peers where peer.name != node.name {
                node.core.store(peer)
                node.core.probeList.insert(peer.name, using: &self.generator)
            }
            self.plan(node)
        }
    }

    /// Kills the node's process without notice, and its host too unless `hostStays` is set.
    func crash(_ node: Node, hostStays: Bool = false) {
        node.isUp = false
        node.isHostUp = hostStays
        node.backlog = []
        self.addTrace(node, hostStays ? "killed" : "vanished")
    }

    func leave(_ node: Node) {
        self.addTrace(node, "leaves")
        self.drive(node) { $0.leave(now: $1) }
    }

    /// Stalls the node's process for the given time.
    func pause(_ node: Node, for amount: TimeAmount) {
        let end = max(self.now + amount, node.pausedUntil ?? self.now)
        node.pausedUntil = end
        self.addTrace(node, "is held up for \(amount.nanoseconds / 1_000_000) ms")
        self.agenda.add(end, .resume(node))
    }

    /// Makes the process run only intermittently, as on a machine with busy CPUs.
    func starve(
        _ node: Node,
        stalls: ClosedRange<Int64>,
        runs: ClosedRange<Int64>,
        until end: NIODeadline = .distantFuture
    ) {
        guard node.isUp, self.now < end else { return }
        let stall = TimeAmount.milliseconds(Int64.random(in: stalls, using: &self.generator))
        let run = TimeAmount.milliseconds(Int64.random(in: runs, using: &self.generator))
        self.pause(node, for: stall)
        self.after(stall + run) { self.starve(node, stalls: stalls, runs: runs, until: end) }
    }

    /// Whether every running node considers exactly the running nodes alive, with their current addresses and boot
    /// epochs, and suspects none.
    var isConverged: Bool {
        let up = self.nodes.filter(\.isUp)
        let starts = Dictionary(up.map { ($0.name, $0) }, uniquingKeysWith: { $1 })
        return up.allSatisfy { node in
            let (alive, active) = (node.core.aliveCount, node.core.activeCount)
            guard alive == starts.count - 1, active == alive else { return false }
            return node.core.peers.values.allSatisfy { peer in
                guard peer.state == .alive else { return true }
                guard let other = starts[peer.name] else { return false }
                return peer.address == other.address && peer.bootEpoch == other.core.bootEpoch
            }
        }
    }

    // MARK: Time

    func after(_ amount: TimeAmount, _ action: @escaping () -> Void) {
        self.agenda.add(self.now + amount, .action(action))
    }

    /// Runs until a condition holds.
    ///
    /// - Parameter interval: The interval between checks. With zero, the condition is checked after each input.
    /// - Returns: Whether the condition held within the time.
    @discardableResult
    func run(
        until isDone: () -> Bool = { false },
        every interval: TimeAmount = .zero,
        atMost amount: TimeAmount
    ) -> Bool {
        let end = self.now + amount
        var nextLook = self.now
        while true {
            if self.now >= nextLook {
                if isDone() { return true }
                nextLook = self.now + interval
            }
            guard let time = self.agenda.nextTime, time <= end, let input = self.agenda.removeFirst() else {
                self.now = end
                return isDone()
            }
            self.now = max(self.now, time)
            self.handle(input)
        }
    }

    /// Calls an entry point of a node's core, and executes the directives that it returns.
    func drive(_ node: Node, _ body: (inout GossipCore, NIODeadline) -> [Directive]) {
        for directive in body(&node.core, self.now) { self.execute(directive, node) }
        self.plan(node)
    }

    /// Schedules a timer if the node's deadline is before its next wake-up. A timer that fires early schedules another.
    private func plan(_ node: Node) {
        node.deadline = node.core.nextDeadline
        guard node.deadline < node.wakesAt else { return }
        node.wakesAt = max(node.deadline, self.now)
        self.agenda.add(node.wakesAt, .timer(node))
    }

    func onTimer(_ node: Node) {
        guard node.isUp, node.wakesAt <= self.now else { return }
        node.wakesAt = .distantFuture
        if node.isPaused { return }
        if node.deadline <= self.now {
            self.drive(node) { $0.onTimer(now: $1) }
        } else {
            self.plan(node)
        }
    }

    /// Resumes a stalled process. It reads its buffered input before or after its timers fire, at random.
    func resume(_ node: Node) {
        guard let end = node.pausedUntil, end <= self.now else { return }
        node.pausedUntil = nil
        guard node.isUp else { return }
        let backlog = node.backlog
        node.backlog = []
        node.backlogDatagrams = 0
        let isTimerFirst = Bool.random(using: &self.generator)
        if isTimerFirst, node.deadline <= self.now { self.drive(node) { $0.onTimer(now: $1) } }
        for input in backlog { self.handle(input) }
        if node.deadline <= self.now { self.drive(node) { $0.onTimer(now: $1) } }
        self.plan(node)
    }

    // MARK: Tracing

    func addTrace(_ node: Node, _ what: @autoclosure () -> String) {
        guard self.isTracing else { return }
        self.addTrace("\(node.name) \(what())")
    }

    func addTrace(_ what: String) {
        guard self.isTracing else { return }
        let milliseconds = self.now.uptimeNanoseconds / 1_000_000 - 1_000
        self.trace.append("\(milliseconds) ms: \(what)")
    }

    func note(_ value: UInt64) {
        self.digest = (self.digest ^ value ^ self.now.uptimeNanoseconds) &* 0x100_0000_01b3
    }
}
