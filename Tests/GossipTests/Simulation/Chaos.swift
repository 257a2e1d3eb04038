import NIOCore

@testable import Gossip

/// A simulated cluster that suffers random faults for up to two minutes, and then none.
///
/// During the faults, the core's tables must stay within their bounds, and each node's events must be consistent with
/// its member table. Afterwards, all live nodes must converge and stay converged.
final class Chaos {
    /// A node name, and the process that currently has it.
    final class Life {
        let name: String
        var index: Int
        var node: Simulation.Node
        var starts = 1
        var clockOffset: Int64 = 0

        init(name: String, index: Int, node: Simulation.Node) {
            self.name = name
            self.index = index
            self.node = node
        }
    }

    static let sizes = [3, 3, 4, 5, 5, 8, 12, 16, 17, 20, 33]
    /// The time allowed for convergence. In the worst case, a node has missed the last restart and learns of it only
    /// through a push/pull exchange. Members that were lost long ago are also probed less often.
    static let settleMax = TimeAmount.seconds(60)
    static let agreedFor = TimeAmount.seconds(20)

    let simulation: Simulation
    let finalFaultProfile: FaultProfile
    var generator: SeededGenerator
    var lives: [Life] = []
    var partitions: [Int: (NodeAddress, NodeAddress) -> Bool] = [:]
    var lastPartition = 0
    var lastIndex = 0
    /// Whether the faults have ended. Setting it also stops a node that is restarting repeatedly.
    var isFaultFree = false
    var brokenRule: String?
    private(set) var settledAfter: TimeAmount?
    private let size: Int

    init(seed: UInt64, isTracing: Bool = false) {
        self.simulation = Simulation(seed: seed)
        self.simulation.isTracing = isTracing
        self.generator = SeededGenerator(seed: seed ^ 0x5eed_0fcc_a05e)
        self.size = Self.sizes.randomElement(using: &self.generator) ?? 3
        self.finalFaultProfile = FaultProfile(loss: Bool.random(using: &self.generator) ? 0 : 0.05)
        self.simulation.blocksTraffic = { [unowned self] one, other in
            !self.partitions.isEmpty && one != other && self.partitions.values.contains { $0(one, other) }
        }
    }

    // MARK: The run

    /// - Returns: The rule that was broken, if any.
    func run() -> String? {
        self.changeFaultProfile()
        for _ in 0..<self.size { self.startNew() }
        let end = self.simulation.now + .seconds(Int64.random(in: 20...120, using: &self.generator))
        while self.simulation.now < end, self.brokenRule == nil {
            self.fault()
            let pause = TimeAmount.milliseconds(Int64.random(in: 50...4_000, using: &self.generator))
            let next = self.simulation.now + pause
            while self.simulation.now < next {
                self.simulation.run(atMost: min(.milliseconds(250), next - self.simulation.now))
                self.checkBounds()
            }
        }
        self.endFaults()
        let faultFreeSince = self.simulation.now
        let isSettled = self.simulation.run(
            until: { self.simulation.isConverged },
            every: .milliseconds(50),
            atMost: Self.settleMax
        )
        guard self.brokenRule == nil else { return self.brokenRule }
        guard isSettled else { return "no agreement within \(Self.settleMax): \(self.disagreement)" }
        self.settledAfter = self.simulation.now - faultFreeSince
        self.checkStability()
        self.checkEvents()
        return self.brokenRule
    }

    /// Checks that the membership stays stable after convergence: no live node fails, and no dead node returns.
    private func checkStability() {
        let start = self.simulation.now
        self.simulation.run(atMost: Self.agreedFor)
        // With packet loss, a member may be suspected at this moment.
        let isAgreed = self.simulation.run(
            until: { self.simulation.isConverged },
            every: .milliseconds(50),
            atMost: .seconds(10)
        )
        if !isAgreed { self.breaks("agreement did not last: \(self.disagreement)") }
        for life in self.lives where life.node.isUp {
            for (time, event) in life.node.events where time > start {
                if case .updated = event { continue }
                if case .suspected = event { continue }
                self.breaks("\(life.name) saw something change in peace: \(event.line)")
            }
            self.checkBounds()
        }
    }

    var disagreement: String {
        let up = self.simulation.nodes.filter(\.isUp)
        let names = Set(up.map(\.name))
        return up.compactMap { node in
            let alive = Set(node.alive)
            let missing = names.subtracting(alive).sorted()
            let tooMany = alive.subtracting(names).sorted()
            return missing.isEmpty && tooMany.isEmpty ? nil : "\(node.name) misses \(missing), has too many \(tooMany)"
        }.joined(separator: "; ")
    }

    func breaks(_ rule: String) {
        if self.brokenRule == nil { self.brokenRule = rule }
    }

    // MARK: Rules

    private func checkBounds() {
        let names = self.lives.count
        for life in self.lives where life.node.isUp && !life.node.isPaused {
            let core = life.node.core
            if core.phase == .refused { self.breaks("\(life.name) was refused its own name") }
            let bounds: [(String, Int, Int)] = [
                ("peers", core.peers.count, names - 1),
                ("suspicions", core.suspicions.count, core.activeCount),
                ("probes", core.probes.count, core.peers.count),
                ("relays", core.relayedPings.count, 256),
                ("names to probe", core.probeList.names.count, core.peers.count),
                ("broadcasts", core.queue.count, 2 * names),
                // There is one stream for each probe, and one exchange for each member that has responded to a rejoin
                // probe. The constant covers the periodic exchanges and rejoin probes that can be open at once, given
                // their timeouts and intervals.
                ("streams", core.streams.count, core.probes.count + core.seeds.count + names + 26),
                ("open streams", life.node.openStreams.count, core.streams.count),
            ]
            for (what, count, most) in bounds where count > most {
                self.breaks("\(life.name) has \(count) \(what), at most \(most) make sense")
            }
            guard core.phase == .running else { continue }
            for (name, suspicion) in core.suspicions
            where core.deadline(of: name, suspicion) < core.nextDeadline {
                self.breaks("\(life.name) would be late to declare \(name) dead")
            }
        }
    }

    /// Checks that replaying each node's events reproduces its core's member table.
    private func checkEvents() {
        for life in self.lives where life.node.isUp {
            var notified: [String: MemberState] = [:]
            for (_, event) in life.node.events {
                switch event {
                case .joined(let member):
                    if notified[member.name] == .alive || notified[member.name] == .suspect {
                        self.breaks("\(life.name) was told twice that \(member.name) joined")
                    }
                    notified[member.name] = .alive
                case .updated(let member): notified[member.name] = member.state
                case .suspected(let member): notified[member.name] = .suspect
                case .failed(let member), .left(let member):
                    if notified[member.name] != .alive, notified[member.name] != .suspect {
                        self.breaks("\(life.name) was told of the end of \(member.name), which was not there")
                    }
                    notified[member.name] = event.isAnyFailure ? .dead : .left
                case .replaced(_, let new): notified[new.name] = .alive
                case .nameConflict, .renumbered: break
                }
            }
            for peer in life.node.core.peers.values where notified[peer.name] != peer.state {
                let heard = notified[peer.name].map { "\($0)" } ?? "nothing"
                self.breaks("\(life.name) holds \(peer.name) for \(peer.state) and was told \(heard)")
            }
        }
    }
}
