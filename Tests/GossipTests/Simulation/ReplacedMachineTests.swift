import NIOCore
import Testing

@testable import Gossip

@Suite("Replaced machines and duplicate names")
struct ReplacedMachineTests {
    @Test(
        "if a seed node restarts without its data, the cluster finds it within the seed discovery time",
        arguments: [0, 2, 300] as [Int64],
        [false, true]
    )
    func blankSeed(gap: Int64, leaves: Bool) {
        for seed: UInt64 in 1...3 {
            let simulation = Simulation(seed: seed)
            #expect(simulation.startCluster(3))
            if leaves {
                simulation.leave(simulation.nodes[0])
                simulation.run(atMost: .seconds(1))
            }
            simulation.crash(simulation.nodes[0])
            simulation.run(atMost: .seconds(gap))
            let blank = simulation.add("blank", at: 1, seeds: ["n1"])
            #expect(simulation.run(until: { blank.alive.contains("n2") }, atMost: GossipProfile.lan.seedDiscoveryTime))
        }
    }

    @Test(
        "if a new node connects two clusters that use the same node names, no node gives up its name",
        arguments: 1...5 as ClosedRange<UInt64>
    )
    func twoClusters(seed: UInt64) {
        let simulation = Simulation(seed: seed)
        simulation.settledCluster(3)
        let second = RememberedMember(name: "n1", address: Simulation.address(11))
        for index in 1...3 {
            simulation.add("n\(index)", at: 10 + index, epoch: 2, rememberedMembers: index == 1 ? [] : [second])
        }
        simulation.run(atMost: .seconds(3))
        simulation.add(
            "n4",
            at: 14,
            epoch: 3,
            rememberedMembers: [second, RememberedMember(name: "n2", address: Simulation.address(2))]
        )
        simulation.run(atMost: .seconds(60))
        #expect(simulation.nodes.allSatisfy { $0.core.phase == .running })
        for node in simulation.nodes[3...] { simulation.leave(node) }
        simulation.run(atMost: .seconds(20))
        for node in simulation.nodes[..<3] {
            #expect(node.alive == ["n1", "n2", "n3"])
            let changes = node.count { event in
                switch event {
                case .left(let member), .failed(let member), .replaced(let member, _): member.name != "n4"
                default: false
                }
            }
            #expect(changes == 0)
        }
    }

    @Test(
        "an old machine that returns after being replaced gives up its node name and stops gossiping",
        arguments: 1...5 as ClosedRange<UInt64>
    )
    func returningMachine(seed: UInt64) {
        let simulation = Simulation(seed: seed)
        simulation.settledCluster(3)
        let old = simulation.nodes[2]
        simulation.pause(old, for: .seconds(30))
        simulation.run(atMost: .seconds(15))
        let new = simulation.add("n3", at: 13, seeds: ["n1"], epoch: 2)
        simulation.run(atMost: .seconds(40))
        #expect(old.core.phase == .refused && new.core.phase == .running)
        #expect(simulation.nodes[..<2].allSatisfy { $0.core.peers["n3"]?.bootEpoch == 2 })
        var loser = old.core
        #expect(loser.setTags(["draining": "1"], now: simulation.now) == [])
    }

    @Test(
        "if a replaced machine returns while its replacement is stalled, peers list the single machine that survives",
        arguments: 1...3 as ClosedRange<UInt64>,
        [4, 15] as [Int64]
    )
    func stalledReplacement(seed: UInt64, stall: Int64) {
        let simulation = Simulation(seed: seed)
        simulation.settledCluster(3)
        let old = simulation.nodes[2]
        simulation.pause(old, for: .seconds(30))
        simulation.run(atMost: .seconds(15))
        let new = simulation.add("n3", at: 13, seeds: ["n1"], epoch: 2)
        simulation.run(atMost: .seconds(14))
        simulation.pause(new, for: .seconds(stall))
        simulation.run(atMost: .seconds(90))
        let running = [old, new].filter { $0.core.phase == .running }.map(\.core.bootEpoch)
        for node in simulation.nodes[..<2] { #expect(running == [node.core.peers["n3"]?.bootEpoch]) }
    }
}
