import NIOCore

@testable import Gossip

/// Measures one cluster size, with Lifeguard or as plain SWIM, for the tables in `docs/internals/gossip.md`.
///
/// All randomness comes from seeds, so the same code gives the same results.
struct GossipTable {
    struct Times {
        private(set) var milliseconds: [Int64] = []

        mutating func add(_ time: TimeAmount) { self.milliseconds.append(time.nanoseconds / 1_000_000) }

        func percentile(_ share: Double) -> String {
            guard !self.milliseconds.isEmpty else { return "–" }
            let sorted = self.milliseconds.sorted()
            let value = Double(sorted[min(sorted.count - 1, Int(share * Double(sorted.count)))]) / 1_000
            return String(Double(Int(value * 100 + 0.5)) / 100)
        }

        var text: String { "\(self.percentile(0.5)) / \(self.percentile(0.99))" }
    }

    /// Two ranges for the length of a starved node's stalls, in milliseconds. Stalls in the first are shorter than
    /// failure detection takes, and those in the second are often longer.
    static let stalls: [ClosedRange<Int64>] = [100...2_000, 200...4_000]

    /// How long a starved node runs between stalls, in milliseconds.
    static let runs: ClosedRange<Int64> = 1...200

    let size: Int
    let usesLifeguard: Bool

    static let losses = [0, 0.1, 0.25]

    /// The simulated node-hours over which each rate of false deaths is measured. Large clusters get fewer, because
    /// packet loss generates so much traffic in them.
    var nodeHours: Double { self.size < 100 ? 20 : self.size < 1_000 ? 10 : 4 }

    var name: String { self.usesLifeguard ? "Dunlin" : "plain SWIM" }

    private func startCluster(_ seed: UInt64, loss: Double) -> Simulation {
        let simulation = Simulation(seed: seed)
        simulation.usesLifeguard = self.usesLifeguard
        simulation.sendsRejoinProbes = false
        simulation.keepsEvents = false
        simulation.settledCluster(self.size)
        simulation.faultProfile.loss = loss
        return simulation
    }

    // MARK: Detection

    /// Makes hosts vanish, several at once in large clusters, and measures when each survivor declares each one dead.
    func detection(loss: Double) -> Times {
        var times = Times()
        let (rings, victimCount) = self.size >= 1_000 ? (1, 5) : self.size >= 100 ? (6, 3) : (1_200 / self.size, 1)
        for seed in 1...UInt64(rings) {
            let simulation = self.startCluster(seed, loss: loss)
            simulation.run(atMost: .milliseconds(2_000 + Int64.random(in: 0..<1_000, using: &simulation.generator)))
            let start = simulation.now
            let victims = simulation.nodes.prefix(victimCount)
            let victimNames = Set(victims.map(\.name))
            var known: Set<String> = []
            simulation.onEvent = { node, event in
                guard case .failed(let member) = event, victimNames.contains(member.name),
                    known.insert("\(member.name) at \(node.name)").inserted
                else { return }
                times.add(simulation.now - start)
            }
            for victim in victims { simulation.crash(victim) }
            simulation.run(
                until: { known.count == victimCount * (self.size - victimCount) },
                every: .milliseconds(100),
                atMost: .seconds(60)
            )
        }
        return times
    }

    // MARK: False deaths

    /// How often live members are declared dead, per node-hour. Each false death counts once, however many nodes hear
    /// of it.
    func falseDeaths(loss: Double) -> (rate: Double, load: Load) {
        let simulation = self.startCluster(99, loss: loss)
        var deaths: Set<String> = []
        simulation.onEvent = { _, event in
            if case .failed(let member) = event { deaths.insert("\(member.name) \(member.incarnation)") }
        }
        let seconds = self.nodeHours * 3_600 / Double(self.size)
        simulation.run(atMost: .nanoseconds(Int64(seconds * 1e9)))
        let nodeSeconds = seconds * Double(self.size)
        let load = Load(
            packets: Double(simulation.packets) / nodeSeconds,
            bytes: Double(simulation.packetBytes) / nodeSeconds
        )
        return (Double(deaths.count) / self.nodeHours, load)
    }

    /// The datagrams and bytes that one node sends per second.
    struct Load {
        let packets: Double
        let bytes: Double
    }

    /// The rates of false deaths when a tenth of the nodes, or at least one, run only intermittently.
    func falseDeathsWhereStarved(stalls: ClosedRange<Int64>) -> (healthy: Double, starved: Double) {
        let simulation = self.startCluster(98, loss: 0)
        let starved = simulation.nodes.prefix(max(1, self.size / 10))
        let starvedNames = Set(starved.map(\.name))
        var deaths: Set<String> = []
        var starvedDeaths: Set<String> = []
        simulation.onEvent = { _, event in
            guard case .failed(let member) = event else { return }
            let death = "\(member.name) \(member.incarnation)"
            if starvedNames.contains(member.name) { starvedDeaths.insert(death) } else { deaths.insert(death) }
        }
        for node in starved { simulation.starve(node, stalls: stalls, runs: Self.runs) }
        simulation.run(atMost: .nanoseconds(Int64(self.nodeHours * 3_600 / Double(self.size) * 1e9)))
        let share = Double(starved.count) / Double(self.size)
        return (
            Double(deaths.count) / (self.nodeHours * (1 - share)),
            Double(starvedDeaths.count) / (self.nodeHours * share)
        )
    }

    // MARK: Joining and leaving

    /// The time from a node's start until it knows every member and every member knows it.
    func join(loss: Double) -> Times {
        var times = Times()
        for seed in 1...UInt64(self.repetitions) {
            let simulation = self.startCluster(seed, loss: loss)
            simulation.run(atMost: .seconds(1))
            let start = simulation.now
            var known: Set<String> = []
            simulation.onEvent = { node, event in
                if case .joined(let member) = event, member.name == "new" { known.insert(node.name) }
            }
            let node = simulation.add("new", at: 60_000, seeds: ["n1"])
            let isDone = { known.count == self.size && node.core.peers.count == self.size }
            if simulation.run(until: isDone, every: .milliseconds(1), atMost: .seconds(60)) {
                times.add(simulation.now - start)
            }
        }
        return times
    }

    /// The time from a node's leave until no other node considers it a member.
    func leave(loss: Double) -> Times {
        var times = Times()
        for seed in 1...UInt64(self.repetitions) {
            let simulation = self.startCluster(seed, loss: loss)
            simulation.run(atMost: .seconds(1))
            let start = simulation.now
            var known: Set<String> = []
            simulation.onEvent = { node, event in
                if event.isLeft("n2") || event.isFailed("n2") { known.insert(node.name) }
            }
            simulation.leave(simulation.nodes[1])
            if simulation.run(until: { known.count == self.size - 1 }, every: .milliseconds(1), atMost: .seconds(60)) {
                times.add(simulation.now - start)
            }
        }
        return times
    }

    private var repetitions: Int { self.size < 100 ? 100 : self.size < 1_000 ? 30 : 3 }

    // MARK: Rows

    static let detectionHead = """
        | nodes | protocol | no loss | 10% loss | 25% loss |
        |---|---|---|---|---|
        """

    func detectionRow() -> String {
        let cells = Self.losses.map { self.detection(loss: $0).text }
        return "| \(self.size) | \(self.name) | \(cells.joined(separator: " | ")) |"
    }

    static let falseDeathsHead = """
        | nodes | protocol | no loss | 10% loss | 25% loss | 2 s stalls: healthy | 2 s stalls: stalled | \
        4 s stalls: healthy | 4 s stalls: stalled | packets/s | bytes/s |
        |---|---|---|---|---|---|---|---|---|---|---|
        """

    func falseDeathsRow() -> String {
        let lossy = Self.losses.map { self.falseDeaths(loss: $0) }
        let starved = Self.stalls.map { self.falseDeathsWhereStarved(stalls: $0) }
        let text = { (rate: Double) in String(Double(Int(rate * 100 + 0.5)) / 100) }
        var cells = lossy.map { text($0.rate) }
        cells += starved.flatMap { [text($0.healthy), text($0.starved)] }
        let load = "\(Int(lossy[0].load.packets + 0.5)) | \(Int(lossy[0].load.bytes + 0.5))"
        return "| \(self.size) | \(self.name) | \(cells.joined(separator: " | ")) | \(load) |"
    }

    static let changesHead = """
        | nodes | join, no loss | join, 10% loss | leave, no loss | leave, 10% loss |
        |---|---|---|---|---|
        """

    func changesRow() -> String {
        let cells = [self.join(loss: 0), self.join(loss: 0.1), self.leave(loss: 0), self.leave(loss: 0.1)].map(\.text)
        return "| \(self.size) | \(cells.joined(separator: " | ")) |"
    }
}
