import NIOCore
import TestSupport
import Testing

@testable import Gossip

/// Tests members that leave and return, with or without a memory of the cluster.
@Suite("Members that come back", .ownThread)
struct ReturnTests {
    private static let seeds = Seeds.first(6)

    enum Exit: CaseIterable {
        case leaves, isKilled, vanishes
    }

    /// Stops a node, and lets the other nodes learn of it.
    private static func end(_ node: Simulation.Node, _ going: Exit, in simulation: Simulation) {
        switch going {
        case .leaves:
            simulation.leave(node)
            simulation.run(until: { node.hasFinishedLeave }, atMost: .seconds(2))
            simulation.crash(node, hostStays: true)
        case .isKilled:
            simulation.crash(node, hostStays: true)
            for other in simulation.nodes where other.isUp {
                simulation.drive(other) { $0.confirmDead(node.name, bootEpoch: nil, now: $1) }
            }
        case .vanishes:
            simulation.crash(node)
            simulation.run(
                until: { simulation.nodes.allSatisfy { !$0.isUp || $0.core.peers[node.name]?.state == .dead } },
                atMost: .seconds(20)
            )
        }
    }

    /// Whether a node is found before it stops waiting for rejoin probes, and the cluster then converges quickly.
    private static func isFound(_ node: Simulation.Node, in simulation: Simulation) -> Bool {
        simulation.run(until: { node.core.activeCount > 0 }, atMost: GossipProfile.lan.rejoinProbeWait)
            && simulation.run(until: { simulation.isConverged }, atMost: .seconds(1))
    }

    @Test(
        "if a cluster's first node restarts without seeds, its peers find it before it stops waiting for them",
        arguments: [2, 3, 5, 20],
        Exit.allCases
    )
    func firstNode(size: Int, going: Exit) {
        for seed in Self.seeds {
            let simulation = Simulation(seed: seed)
            #expect(simulation.startCluster(size), "\(Seeds.replay(seed))")
            Self.end(simulation.nodes[0], going, in: simulation)
            simulation.run(atMost: .milliseconds([0, 300, 5_000, 60_000][Int(seed % 4)]))
            let first = simulation.add("n1", at: 1, epoch: 2)
            #expect(Self.isFound(first, in: simulation), "\(Seeds.replay(seed))")
        }
    }

    @Test(
        "when a cluster's first node restarts without seeds, it is found even if its boot epoch has not increased",
        arguments: [0, 1, 2]
    )
    func clockSetBack(epoch: UInt64) {
        for seed in Self.seeds {
            let simulation = Simulation(seed: seed)
            #expect(simulation.startCluster(3), "\(Seeds.replay(seed))")
            Self.end(simulation.nodes[0], seed % 2 == 0 ? .leaves : .isKilled, in: simulation)
            let first = simulation.add("n1", at: 1, epoch: epoch, clockOffset: epoch == 0 ? -1_700_000_000 : 0)
            #expect(Self.isFound(first, in: simulation), "\(Seeds.replay(seed))")
            #expect(first.core.bootEpoch == 2, "the earlier start had 1: \(Seeds.replay(seed))")
        }
    }

    @Test("in a rolling restart without seeds, each restarted node is found by its peers")
    func oneAfterTheOther() {
        for seed in Self.seeds {
            let simulation = Simulation(seed: seed)
            #expect(simulation.startCluster(3), "\(Seeds.replay(seed))")
            for index in 1...3 {
                let node = simulation.nodes[index - 1]
                Self.end(node, .leaves, in: simulation)
                let next = simulation.add(node.name, at: index, epoch: 2)
                #expect(Self.isFound(next, in: simulation), "\(Seeds.replay(seed)), \(node.name)")
            }
        }
    }

    @Test("a node that restarts at a new address rejoins through its remembered members, even after a long downtime")
    func elsewhere() {
        for seed in Self.seeds {
            let simulation = Simulation(seed: seed)
            #expect(simulation.startCluster(4), "\(Seeds.replay(seed))")
            let first = simulation.nodes[0]
            let stored = first.core.rememberedMembers
            #expect(stored.map(\.name) == ["n2", "n3", "n4"])
            Self.end(first, .leaves, in: simulation)
            simulation.run(atMost: .minutes(seed % 2 == 0 ? 0 : TestEnvironment.scaled(2, full: 70)))
            // One of the remembered members has moved to another address.
            simulation.crash(simulation.nodes[1])
            simulation.add("n2", at: 100, seeds: ["n3"], epoch: 2)
            simulation.run(until: { simulation.isConverged }, atMost: .seconds(5))
            let next = simulation.add("n1", at: 200, epoch: 2, rememberedMembers: stored)
            #expect(
                simulation.run(until: { simulation.isConverged }, atMost: .seconds(1)),
                "\(Seeds.replay(seed)): \(next.alive)"
            )
        }
    }

    @Test(
        "nodes that start at the same time form one cluster if they know each other as seeds or remembered members",
        arguments: [false, true]
    )
    func together(areSeeds: Bool) {
        for seed in Self.seeds {
            let simulation = Simulation(seed: seed)
            let names = ["n1", "n2", "n3"]
            let all = names.enumerated().map { RememberedMember(name: $1, address: Simulation.address($0 + 1)) }
            for (index, name) in names.enumerated() {
                simulation.run(atMost: .microseconds(Int64(seed) * 700))
                simulation.add(
                    name,
                    at: index + 1,
                    seeds: areSeeds ? names : [],
                    rememberedMembers: areSeeds ? [] : all
                )
            }
            #expect(simulation.run(until: { simulation.isConverged }, atMost: .seconds(1)), "\(Seeds.replay(seed))")
            #expect(simulation.nodes.allSatisfy { $0.core.phase == .running }, "\(Seeds.replay(seed))")
        }
    }

    @Test("if a remembered member's address now belongs to a node with another name, a starting node does not join it")
    func outsiders() {
        let simulation = Simulation(seed: 1)
        simulation.settledCluster(2)
        let departed = RememberedMember(name: "gone", address: Simulation.address(1))
        let node = simulation.add("n9", at: 9, rememberedMembers: [departed])
        simulation.run(atMost: .seconds(10))
        #expect(node.alive == ["n9"])
        #expect(simulation.nodes[0].alive == ["n1", "n2"])
    }

    @Test("a node does not try to reconnect to a Serf agent that has left gracefully")
    func agents() throws {
        let simulation = Simulation(seed: 1)
        simulation.settledCluster(2)
        let node = simulation.nodes[0]
        let agent = Alive(
            incarnation: 5,
            node: "agent",
            address: [10, 0, 0, 77],
            port: 7_946,
            meta: SerfTags.encode(["role": "x"]),
            versions: VersionVector.own.bytes
        )
        let packet = { (message: GossipMessage) in
            PacketCodec.encode([message.encoded()], withCRC: false, compresses: false)
        }
        simulation.drive(node) { $0.onPacket(packet(.alive(agent)), from: Simulation.address(2), now: $1) }
        #expect(node.alive == ["agent", "n1", "n2"])
        #expect(node.core.rememberedMembers.map(\.name) == ["n2"])
        let leave = GossipMessage.dead(Accusation(incarnation: 5, node: "agent", from: "agent"))
        simulation.drive(node) { $0.onPacket(packet(leave), from: Simulation.address(2), now: $1) }
        #expect(node.alive == ["n1", "n2"])
        #expect(node.core.departedMembers.all.isEmpty)
    }

    @Test("an absent member is forgotten after an hour if it left gracefully, and after a week if it failed")
    func forgotten() {
        for (going, hours) in [(Exit.leaves, 1), (.isKilled, 7 * 24)] as [(Exit, Int64)] {
            let simulation = Simulation(seed: 1)
            simulation.settledCluster(2)
            let departed = simulation.nodes[1]
            Self.end(departed, going, in: simulation)
            var core = simulation.nodes[0].core
            _ = core.onTimer(now: simulation.now + .hours(hours) - .minutes(1))
            #expect(core.peers.count == 1, "\(going)")
            for minute in 1...3 as ClosedRange<Int64> {
                _ = core.onTimer(now: simulation.now + .hours(hours) + .minutes(minute))
            }
            #expect(core.peers.isEmpty && core.departedMembers.all.isEmpty, "\(going)")
            let later = core.onTimer(now: simulation.now + .hours(hours + 1))
            let isTalking = later.contains { directive in
                switch directive {
                case .send, .open: true
                default: false
                }
            }
            #expect(!isTalking, "nobody is left to talk to")
        }
    }
}
