import NIOCore
import TestSupport
import Testing

@testable import Gossip

/// Measures simulated clusters against the bounds in `Theory`.
@Suite("Bounds of simulated clusters", .ownThread)
struct BoundsTests {
    @Test(
        "every node declares an unresponsive host dead within the time calculated from the gossip timing profile",
        arguments: [3, 5, 10, 16, 17, 50],
        [GossipProfile.lan, .wan, .local]
    )
    func detection(size: Int, profile: GossipProfile) {
        let theory = Theory(profile: profile, size: size)
        for seed in Seeds.first(3) {
            let simulation = Simulation(seed: seed)
            simulation.settledCluster(size, profile: profile)
            simulation.run(atMost: profile.probeInterval.scaled(2 + Double(seed) * 0.37))
            let victim = simulation.nodes[Int(seed) % size]
            let start = simulation.now
            simulation.crash(victim)
            simulation.run(atMost: theory.detection)
            for node in simulation.nodes where node.isUp {
                let time = node.time(of: { $0.isFailed(victim.name) }, after: start)
                #expect(time != nil, "\(Seeds.replay(seed)): \(node.name) does not know after \(theory.detection)")
            }
        }
    }

    @Test(
        "with 10% packet loss, small clusters nearly always detect a failure within three seconds",
        arguments: [3, 5, 10, 16]
    )
    func detectionWithLoss(size: Int) {
        var late = 0
        var all = 0
        for seed in Seeds.first(12) {
            let simulation = Simulation(seed: seed)
            simulation.faultProfile.loss = 0.1
            simulation.settledCluster(size)
            simulation.run(atMost: .milliseconds(2_000 + Int64(seed) * 137))
            let victim = simulation.nodes[Int(seed) % size]
            let start = simulation.now
            simulation.crash(victim)
            simulation.run(atMost: .seconds(10))
            for node in simulation.nodes where node.isUp {
                let time = node.time(of: { $0.isFailed(victim.name) }, after: start)
                all += 1
                if time ?? .seconds(99) > .seconds(3) { late += 1 }
                #expect(time ?? .seconds(99) <= .seconds(6), "\(Seeds.replay(seed)): \(node.name)")
            }
        }
        // Without loss, no detection is late. With loss, a survivor that has lost many packets waits longer.
        #expect(late * 20 <= all, "\(late) of \(all) took more than three seconds")
    }

    @Test(
        "a gossip update reaches every node within the time that the epidemic model predicts",
        arguments: [10, 17, 50, 200]
    )
    func dissemination(size: Int) {
        let theory = Theory(profile: .lan, size: size)
        for seed in Seeds.first(3) {
            let simulation = Simulation(seed: seed)
            simulation.settledCluster(size)
            simulation.run(atMost: .seconds(1))
            let origin = simulation.nodes[size / 2]
            let start = simulation.now
            simulation.drive(origin) { $0.setTags(["news": "yes"], now: $1) ?? [] }
            simulation.run(atMost: theory.dissemination)
            let notified = simulation.nodes.count { node in
                node !== origin && node.count { if case .updated = $0 { true } else { false } } > 0
            }
            #expect(notified == size - 1, "\(Seeds.replay(seed)): after \((simulation.now - start)) \(notified) know")
        }
    }

    @Test("a node's packet rate does not grow with the size of the cluster")
    func load() {
        var rates: [Double] = []
        let runs: [(Int, Int64)] = [(10, 20), (100, 5), (1_000, 2)]
        for (size, seconds) in runs where size < 1_000 || TestEnvironment.isFull {
            let simulation = Simulation(seed: 1)
            simulation.keepsEvents = false
            simulation.settledCluster(size)
            simulation.run(atMost: .seconds(seconds))
            rates.append(Double(simulation.packets) / Double(seconds) / Double(size))
        }
        print("measured: packets per node and second at 10, 100, 1,000 nodes: \(rates)")
        // Each probe costs one ping and one acknowledgement.
        let profile = GossipProfile.lan
        let probes = Double(profile.probesPerInterval) * 1e9 / Double(profile.probeInterval.nanoseconds)
        for rate in rates { #expect(rate <= 2 * probes * 1.1 && rate >= probes) }
    }
}
