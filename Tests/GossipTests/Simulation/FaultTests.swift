import NIOCore
import TestSupport
import Testing

@testable import Gossip

/// Tests, one at a time, the faults that have broken other gossip implementations.
@Suite("Simulated faults", .ownThread)
struct FaultTests {
    private static let seeds = Seeds.first(4)

    @Test(
        "many nodes that join at once through one seed converge within 3 s, or within 20 s with 10% packet loss",
        arguments: [0.0, 0.1]
    )
    func massJoin(loss: Double) {
        for seed in Self.seeds.prefix(1) {
            let simulation = Simulation(seed: seed)
            simulation.faultProfile.loss = loss
            simulation.keepsEvents = false
            for index in 1...TestEnvironment.scaled(20, full: 100) {
                simulation.add("n\(index)", at: index, seeds: index == 1 ? [] : ["n1"])
            }
            let hasConverged = simulation.run(
                until: { simulation.isConverged },
                every: .milliseconds(100),
                atMost: .seconds(loss == 0 ? 3 : 20)
            )
            #expect(hasConverged, "\(Seeds.replay(seed))")
        }
    }

    @Test("gossip suspects no member of failure when UDP is blocked but TCP works", arguments: [2, 5])
    func datagramsBlocked(size: Int) {
        for seed in Self.seeds {
            let simulation = Simulation(seed: seed)
            simulation.settledCluster(size)
            simulation.blocksDatagrams = { _, _ in true }
            simulation.run(atMost: .minutes(1))
            for node in simulation.nodes {
                #expect(node.events.isEmpty, "\(Seeds.replay(seed)): \(node.events.map(\.event.line))")
            }
        }
    }

    @Test(
        "if a node can receive but not send, its peers declare only that node dead, and it rejoins once it can send",
        arguments: TestEnvironment.scaled([3, 8], full: [3, 8, 30])
    )
    func mute(size: Int) {
        for seed in Self.seeds {
            let simulation = Simulation(seed: seed)
            simulation.settledCluster(size)
            let mute = simulation.nodes[size / 2]
            let address = mute.address
            simulation.blocksTraffic = { one, _ in one == address }
            simulation.run(atMost: .minutes(1))
            for node in simulation.nodes where node !== mute {
                #expect(node.count { $0.isFailed(mute.name) } == 1, "\(Seeds.replay(seed)) at \(node.name)")
                let others = node.count { $0.isAnyFailure && !$0.isFailed(mute.name) }
                #expect(others == 0, "\(Seeds.replay(seed)): \(node.name) believed the node that is not heard")
            }
            simulation.blocksTraffic = { _, _ in false }
            #expect(Self.agrees(simulation, within: .seconds(10)), "\(Seeds.replay(seed))")
        }
    }

    @Test(
        "after a ten-minute network partition ends, the nodes reunite within seconds and declare no member dead",
        arguments: TestEnvironment.scaled([4], full: [4, 16, 40])
    )
    func longPartition(size: Int) {
        for seed in Self.seeds.prefix(1) {
            let simulation = Simulation(seed: seed)
            simulation.settledCluster(size)
            let half = UInt8(size / 2)
            simulation.blocksTraffic = { ($0.bytes[3] <= half) != ($1.bytes[3] <= half) }
            simulation.run(atMost: .minutes(10))
            simulation.blocksTraffic = { _, _ in false }
            let healed = simulation.now
            // However long the partition lasted, each node probes two of the lost members about once a second.
            #expect(Self.agrees(simulation, within: .seconds(2)), "\(Seeds.replay(seed))")
            simulation.run(atMost: .seconds(20))
            for node in simulation.nodes {
                let late = node.events.filter { $0.time > healed && $0.event.isAnyFailure }
                #expect(late.isEmpty, "\(Seeds.replay(seed)) at \(node.name): \(late.map(\.event.line))")
            }
        }
    }

    @Test("the last two live nodes of a 40-node cluster find each other within two seconds after a partition ends")
    func partitionAmongTheLost() {
        for seed in Self.seeds.prefix(2) {
            let simulation = Simulation(seed: seed)
            simulation.settledCluster(40)
            for node in simulation.nodes.suffix(38) { simulation.crash(node) }
            simulation.run(atMost: .minutes(1))
            simulation.blocksTraffic = { ($0.bytes[3] <= 1) != ($1.bytes[3] <= 1) }
            simulation.run(atMost: .minutes(1))
            simulation.blocksTraffic = { _, _ in false }
            #expect(Self.agrees(simulation, within: .seconds(2)), "\(Seeds.replay(seed))")
        }
    }

    @Test("a node that stalls for 30 seconds declares no member dead, and rejoins at once", arguments: [3, 12])
    func longPause(size: Int) {
        for seed in Self.seeds {
            let simulation = Simulation(seed: seed)
            simulation.settledCluster(size)
            let paused = simulation.nodes[1]
            simulation.pause(paused, for: .seconds(30))
            simulation.run(atMost: .seconds(30))
            #expect(Self.agrees(simulation, within: .seconds(3)), "\(Seeds.replay(seed))")
            #expect(paused.count { $0.isAnyFailure } == 0, "\(Seeds.replay(seed))")
            for node in simulation.nodes where node !== paused {
                #expect(node.count { $0.isAnyFailure } == 1, "\(Seeds.replay(seed))")
            }
        }
    }

    @Test(
        "a node that restarts every two seconds causes no other node to be declared dead",
        arguments: TestEnvironment.scaled([3, 10], full: [3, 10, 20])
    )
    func flapping(size: Int) {
        for seed in Self.seeds {
            let simulation = Simulation(seed: seed)
            simulation.settledCluster(size)
            var flapper = simulation.nodes[size - 1]
            for start in 2...31 as ClosedRange<UInt64> {
                simulation.crash(flapper, hostStays: start % 2 == 0)
                simulation.run(atMost: .seconds(1))
                flapper = simulation.add(flapper.name, at: size, seeds: ["n1"], epoch: start)
                simulation.run(atMost: .seconds(1))
            }
            #expect(Self.agrees(simulation, within: .seconds(3)), "\(Seeds.replay(seed))")
            for node in simulation.nodes where node.isUp {
                let others = node.count { $0.isAnyFailure && !$0.isFailed(flapper.name) }
                #expect(others == 0, "\(Seeds.replay(seed))")
                #expect(node.core.queue.count <= 2 * size && node.core.peers.count == size - 1)
            }
        }
    }

    @Test("a node that restarts at another address with its clock set back replaces its old entry", arguments: [3, 20])
    func restartElsewhereClockBack(size: Int) {
        for seed in Self.seeds {
            let simulation = Simulation(seed: seed)
            simulation.settledCluster(size)
            simulation.run(atMost: .seconds(2))
            simulation.crash(simulation.nodes[size - 1])
            simulation.add("n\(size)", at: 200, seeds: ["n1"], epoch: 0, clockOffset: -86_400)
            #expect(Self.agrees(simulation, within: .seconds(3)), "\(Seeds.replay(seed))")
        }
    }

    @Test("if a node restarts once on each side of a partition, the membership stabilizes after the partition ends")
    func twoStarts() {
        for seed in Self.seeds {
            let simulation = Simulation(seed: seed)
            simulation.settledCluster(8)
            // One half knows the run with the later epoch, and the other half the run with the higher incarnation.
            let isFirst = { (address: NodeAddress) in address.bytes[3] <= 4 || address.bytes[3] == 100 }
            simulation.blocksTraffic = { isFirst($0) != isFirst($1) }
            simulation.crash(simulation.nodes[7], hostStays: true)
            let first = simulation.add("n8", at: 100, seeds: ["n1"], epoch: 9)
            simulation.run(atMost: .seconds(5))
            simulation.crash(first)
            simulation.add("n8", at: 101, seeds: ["n5"], epoch: 3, clockOffset: -86_400)
            simulation.run(atMost: .seconds(5))
            simulation.blocksTraffic = { _, _ in false }
            #expect(Self.agrees(simulation, within: .seconds(15)), "\(Seeds.replay(seed))")
            let before = simulation.nodes.map { $0.events.count }
            simulation.run(atMost: .seconds(10))
            #expect(simulation.nodes.map { $0.events.count } == before, "\(Seeds.replay(seed))")
        }
    }

    @Test(
        "nodes that are starved of CPU time declare no member dead, and are not declared dead themselves",
        arguments: TestEnvironment.scaled([5], full: [5, 20])
    )
    func starvedAccusers(size: Int) {
        for seed in Self.seeds {
            let simulation = Simulation(seed: seed)
            simulation.settledCluster(size)
            let starved = simulation.nodes.prefix(size / 4)
            for node in starved { simulation.starve(node, stalls: 200...1_200, runs: 1...200) }
            simulation.run(atMost: .minutes(1))
            for node in simulation.nodes {
                let failures = node.events.filter(\.event.isAnyFailure).map(\.event.line)
                #expect(failures.isEmpty, "\(Seeds.replay(seed)) at \(node.name): \(failures)")
            }
        }
    }

    @Test(
        "a node that crashes and immediately restarts without seeds is found by the other members",
        arguments: [2, 5]
    )
    func rebornAtOnce(size: Int) {
        for seed in Seeds.first(30) {
            let simulation = Simulation(seed: seed)
            simulation.settledCluster(size)
            let old = simulation.nodes[0]
            simulation.crash(old, hostStays: true)
            simulation.run(atMost: .milliseconds(Int64(seed % 7) * 10))
            simulation.add(old.name, at: 1, epoch: 2)
            simulation.run(atMost: .milliseconds(Int64(seed % 5) * 10))
            for node in simulation.nodes where node !== old && node.name != old.name {
                simulation.drive(node) { $0.confirmDead(old.name, bootEpoch: 1, now: $1) }
            }
            #expect(Self.agrees(simulation, within: .seconds(10)), "\(Seeds.replay(seed))")
        }
    }

    @Test(
        "a node that missed a member's graceful leave learns of it as soon as it suspects that the member has failed",
        arguments: [20, 33]
    )
    func missedLeave(size: Int) {
        var suspicions = 0
        for seed in Seeds.first(8) {
            let simulation = Simulation(seed: seed)
            simulation.settledCluster(size)
            let absent = simulation.nodes[size - 1]
            let address = absent.address
            simulation.blocksDatagrams = { $0 == address || $1 == address }
            simulation.leave(simulation.nodes[1])
            simulation.run(atMost: .seconds(1))
            simulation.blocksDatagrams = { _, _ in false }
            let healed = simulation.now
            // A suspicion raised during the partition reached no other node, so it cannot be corrected.
            guard absent.count(of: { $0.isSuspected("n2") }) == 0 else { continue }
            let isKnown = simulation.run(
                until: { absent.count { $0.isLeft("n2") } == 1 },
                every: .milliseconds(1),
                atMost: .minutes(1)
            )
            #expect(isKnown, "\(Seeds.replay(seed))")
            #expect(absent.count { $0.isFailed("n2") } == 0, "\(Seeds.replay(seed))")
            // Sometimes a push/pull exchange reports the leave before the node suspects the member.
            let suspected = absent.time(of: { $0.isSuspected("n2") }, after: healed)
            guard let suspected, let left = absent.time(of: { $0.isLeft("n2") }, after: healed) else { continue }
            suspicions += 1
            #expect(left - suspected <= .milliseconds(200), "\(Seeds.replay(seed))")
        }
        #expect(suspicions > 0)
    }

    @Test("with 10% packet loss, every node learns within a second that a member has left", arguments: [20, 99])
    func leaveWithLoss(size: Int) {
        for seed in Seeds.first(20) {
            let simulation = Simulation(seed: seed)
            simulation.settledCluster(size + 1)
            simulation.faultProfile.loss = 0.1
            simulation.leave(simulation.nodes[1])
            simulation.run(atMost: .seconds(1))
            let notified = simulation.nodes.count { $0.count { $0.isLeft("n2") } == 1 }
            #expect(notified == size, "\(Seeds.replay(seed))")
        }
    }

    private static func agrees(_ simulation: Simulation, within amount: TimeAmount) -> Bool {
        simulation.run(until: { simulation.isConverged }, every: .milliseconds(20), atMost: amount)
    }
}
