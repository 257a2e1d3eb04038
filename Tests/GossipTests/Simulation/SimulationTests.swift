import NIOCore
import TestSupport
import Testing

@testable import Gossip

/// Tests clusters under a virtual clock. A seed that fails replays exactly.
@Suite("Simulated clusters", .ownThread)
struct SimulationTests {
    private static let seeds = Seeds.first(8)
    private static let sizes = TestEnvironment.scaled([2, 3, 8], full: [2, 3, 4, 5, 8, 12, 16])

    @Test(
        "joining nodes come to agree on the membership, even if packets are lost and duplicated",
        arguments: sizes,
        [0.0, 0.1, 0.25]
    )
    func join(size: Int, loss: Double) {
        for seed in Self.seeds.prefix(3) {
            let simulation = Simulation(seed: seed)
            simulation.faultProfile.loss = loss
            simulation.faultProfile.duplicates = loss / 2
            #expect(simulation.startCluster(size), "\(Seeds.replay(seed))")
        }
    }

    @Test("every node declares an unresponsive host dead within three seconds", arguments: sizes)
    func crash(size: Int) throws {
        var times: [Int64] = []
        for seed in Self.seeds {
            let simulation = Simulation(seed: seed)
            #expect(simulation.startCluster(size), "\(Seeds.replay(seed))")
            simulation.run(atMost: .milliseconds(3_000 + Int64(seed) * 137))
            let victim = simulation.nodes[Int(seed) % size]
            let start = simulation.now
            simulation.crash(victim)
            simulation.run(atMost: .seconds(10))
            for node in simulation.nodes where node.isUp {
                let time = node.time(of: { $0.isFailed(victim.name) }, after: start)
                #expect(time ?? .seconds(99) <= .seconds(3), "\(Seeds.replay(seed)) at \(node.name)")
                times.append((time?.nanoseconds ?? 0) / 1_000_000)
            }
        }
        times.sort()
        print("measured: detection, \(size) nodes: p50 \(times[times.count / 2]) ms, most \(times.last ?? 0) ms")
    }

    @Test("if two of three hosts crash at the same time, the third declares both dead within three seconds")
    func twoCrashes() {
        for seed in Self.seeds {
            let simulation = Simulation(seed: seed)
            #expect(simulation.startCluster(3), "\(Seeds.replay(seed))")
            let start = simulation.now
            simulation.crash(simulation.nodes[1])
            simulation.crash(simulation.nodes[2])
            simulation.run(atMost: .seconds(10))
            for name in ["n2", "n3"] {
                let time = simulation.nodes[0].time(of: { $0.isFailed(name) }, after: start)
                #expect(time ?? .seconds(99) <= .seconds(3), "\(Seeds.replay(seed)), \(name)")
            }
        }
    }

    @Test(
        "no live node is declared dead in five minutes of packet loss",
        arguments: TestEnvironment.scaled([0.1], full: [0.0, 0.05, 0.1])
    )
    func falsePositives(loss: Double) {
        for seed in Self.seeds.prefix(2) {
            let simulation = Simulation(seed: seed)
            #expect(simulation.startCluster(5), "\(Seeds.replay(seed))")
            simulation.faultProfile.loss = loss
            simulation.run(atMost: .minutes(5))
            let failures = simulation.nodes.reduce(0) { $0 + $1.count { $0.isAnyFailure } }
            #expect(failures == 0, "\(Seeds.replay(seed))")
            // No node has stalled, so none may mistake an early timer for a late one.
            #expect(simulation.nodes.allSatisfy { $0.core.statistics.starvations == 0 }, "\(Seeds.replay(seed))")
        }
    }

    @Test(
        "a node that restarts at a new address replaces its old member entry within two seconds",
        arguments: [3, 8, 16]
    )
    func restart(size: Int) {
        for seed in Self.seeds {
            let simulation = Simulation(seed: seed)
            #expect(simulation.startCluster(size), "\(Seeds.replay(seed))")
            simulation.run(atMost: .seconds(2))
            simulation.crash(simulation.nodes[size - 1])
            let start = simulation.now
            simulation.add("n\(size)", at: 200, seeds: ["n1"], epoch: 2)
            #expect(simulation.run(until: { simulation.isConverged }, atMost: .seconds(2)), "\(Seeds.replay(seed))")
            #expect(simulation.now - start < .seconds(2))
            for node in simulation.nodes.dropLast() where node.isUp {
                #expect(node.count { if case .replaced = $0 { true } else { false } } == 1, "\(Seeds.replay(seed))")
            }
        }
    }

    @Test("a node that restarts at the same address replaces its old member entry, even with its clock set back")
    func restartClockBack() {
        for seed in Self.seeds {
            let epoch = seed % 2 * 2
            let simulation = Simulation(seed: seed)
            #expect(simulation.startCluster(3), "\(Seeds.replay(seed))")
            simulation.crash(simulation.nodes[2])
            simulation.add("n3", at: 3, seeds: ["n1"], epoch: epoch)
            let isKnown = {
                simulation.nodes[0...1].allSatisfy { node in
                    // The previous run had boot epoch 1.
                    node.core.members.contains { $0.name == "n3" && $0.bootEpoch == 2 && $0.state == .alive }
                }
            }
            #expect(simulation.run(until: isKnown, atMost: .seconds(2)), "\(Seeds.replay(seed))")
        }
    }

    @Test(
        "when a network partition ends, the two halves of the cluster merge within ten seconds",
        arguments: TestEnvironment.scaled([2, 5], full: [2, 3, 5, 16]),
        [20, 60]
    )
    func partition(size: Int, seconds: Int64) {
        for seed in Self.seeds.prefix(2) {
            let simulation = Simulation(seed: seed)
            #expect(simulation.startCluster(size), "\(Seeds.replay(seed))")
            let half = UInt8(size / 2)
            simulation.blocksTraffic = { ($0.bytes[3] <= half) != ($1.bytes[3] <= half) }
            simulation.run(atMost: .seconds(seconds))
            let left = (1...Int(half)).map { "n\($0)" }.sorted()
            #expect(simulation.nodes[0].alive == left, "\(Seeds.replay(seed))")
            simulation.blocksTraffic = { _, _ in false }
            let start = simulation.now
            #expect(simulation.run(until: { simulation.isConverged }, atMost: .seconds(10)), "\(Seeds.replay(seed))")
            #expect(simulation.now - start <= .seconds(10))
        }
    }

    @Test("if two members cannot reach each other, indirect probes keep both from being declared dead")
    func partialPartition() {
        for seed in Self.seeds {
            let simulation = Simulation(seed: seed)
            #expect(simulation.startCluster(4), "\(Seeds.replay(seed))")
            let pair: Set<UInt8> = [1, 2]
            simulation.blocksTraffic = { $0 != $1 && pair == Set([$0.bytes[3], $1.bytes[3]]) }
            simulation.run(atMost: .minutes(2))
            #expect(simulation.isConverged, "\(Seeds.replay(seed))")
            for node in simulation.nodes {
                #expect(node.count { if case .failed = $0 { true } else { false } } == 0, "\(Seeds.replay(seed))")
            }
        }
    }

    @Test("a node that has stalled does not declare the others dead, and rejoins at once")
    func pause() {
        for seed in Self.seeds {
            let simulation = Simulation(seed: seed)
            #expect(simulation.startCluster(4), "\(Seeds.replay(seed))")
            let paused = simulation.nodes[1]
            simulation.pause(paused, for: .seconds(8))
            simulation.run(atMost: .seconds(8))
            #expect(simulation.run(until: { simulation.isConverged }, atMost: .seconds(5)), "\(Seeds.replay(seed))")
            #expect(paused.count { if case .failed = $0 { true } else { false } } == 0, "\(Seeds.replay(seed))")
        }
    }

    @Test("a node that stalls briefly is not declared dead", arguments: [200, 600, 1_200])
    func starved(milliseconds: Int64) {
        for seed in Self.seeds {
            let simulation = Simulation(seed: seed)
            #expect(simulation.startCluster(4), "\(Seeds.replay(seed))")
            for _ in 0..<10 {
                simulation.pause(simulation.nodes[1], for: .milliseconds(milliseconds))
                simulation.run(atMost: .seconds(3))
            }
            for node in simulation.nodes {
                #expect(node.count { if case .failed = $0 { true } else { false } } == 0, "\(Seeds.replay(seed))")
            }
        }
    }

    @Test("every node learns within half a second that a member has left gracefully")
    func leave() {
        for seed in Self.seeds {
            let simulation = Simulation(seed: seed)
            #expect(simulation.startCluster(5), "\(Seeds.replay(seed))")
            let leaver = simulation.nodes[2]
            simulation.drive(leaver) { $0.leave(now: $1) }
            simulation.run(atMost: .milliseconds(500))
            #expect(leaver.core.phase == .left, "\(Seeds.replay(seed))")
            for node in simulation.nodes where node !== leaver {
                #expect(node.count { $0.isLeft("n3") } == 1, "\(Seeds.replay(seed))")
            }
        }
    }

    @Test("if a node joins with the name of a live member, it is refused and the member stays in the cluster")
    func conflict() {
        for seed in Self.seeds {
            let simulation = Simulation(seed: seed)
            #expect(simulation.startCluster(3), "\(Seeds.replay(seed))")
            let second = simulation.add("n2", at: 99, seeds: ["n1"], epoch: 2)
            simulation.run(atMost: .seconds(5))
            #expect(second.core.phase == .refused, "\(Seeds.replay(seed))")
            for node in simulation.nodes where node !== second {
                #expect(node.alive == ["n1", "n2", "n3"], "\(Seeds.replay(seed))")
                #expect(node.count { if case .replaced = $0 { true } else { false } } == 0, "\(Seeds.replay(seed))")
            }
        }
    }

    @Test("a cluster of 50 nodes forms, and every node detects a member's crash within eight seconds")
    func large() {
        let simulation = Simulation(seed: 7)
        #expect(simulation.startCluster(50))
        let start = simulation.now
        simulation.crash(simulation.nodes[9])
        let isKnown = {
            simulation.nodes.allSatisfy { node in !node.isUp || node.count { $0.isFailed("n10") } == 1 }
        }
        #expect(simulation.run(until: isKnown, atMost: .seconds(8)))
        print("measured: 50 nodes all know of a death after \((simulation.now - start).nanoseconds / 1_000_000) ms")
    }

    @Test("a gossip simulation with the same seed produces the same events, even in another process")
    func replay() async throws {
        let here = Self.log(seed: 42)
        #expect(here.trace.count > 30)
        #expect(Self.log(seed: 42) == here)
        #expect(Self.log(seed: 43).digest != here.digest)
        // Dictionary order differs from process to process, and the simulation must not depend on it.
        let child = await #expect(processExitsWith: .success, observing: [\.standardErrorContent]) {
            let there = SimulationTests.log(seed: 42)
            TestEnvironment.say(there.trace.joined(separator: "\n") + "\n\(there.digest)")
        }
        let text = String(decoding: child?.standardErrorContent ?? [], as: UTF8.self)
        #expect(text.contains(here.trace.joined(separator: "\n") + "\n\(here.digest)"))
    }

    private struct Log: Equatable {
        let trace: [String]
        let digest: UInt64
    }

    private static func log(seed: UInt64) -> Log {
        let chaos = Chaos(seed: seed, isTracing: true)
        _ = chaos.run()
        return Log(trace: chaos.simulation.trace, digest: chaos.simulation.digest)
    }
}
