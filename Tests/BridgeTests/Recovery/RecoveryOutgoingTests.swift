import NIOCore
import TestSupport
import Testing

@testable import DunlinBridgeCore

@Suite("Outgoing QoS 2 on a shared remote session")
struct RecoveryOutgoingTests {
    typealias Model = RecoveryOutgoingModel

    private let seeds: Range<UInt64> = 0..<TestEnvironment.scaled(100, full: 1_000)

    private func run(_ replica: inout Model.Replica, in model: inout Model) {
        for _ in 0..<3 {
            model.publish(at: &replica)
            model.connectBriefly(&replica)
        }
        model.publish(at: &replica)
        model.connect(&replica, steps: model.random(below: 12))
    }

    private func promote(_ original: Model.Replica, in model: inout Model, isUnreachable: Bool) -> Model.Replica {
        var replica = original.loaded(
            peers: PeerActivity(hasPeers: true, isTakeover: true, isPeerUnreachable: isUnreachable)
        )
        replica.lastPacketID = (replica.lastPacketID + UInt16(model.random(below: 6))) % Model.packetIDMax
        model.publish(at: &replica)
        return replica
    }

    @Test(
        "restarting the bridge neither loses nor duplicates outgoing messages",
        arguments: Model.Remote.allCases,
        [false, true]
    )
    func restarts(remote: Model.Remote, hasPeers: Bool) {
        for seed in self.seeds {
            var model = Model(remote, seed: seed)
            var replica = Model.Replica()
            for _ in 0..<4 {
                self.run(&replica, in: &model)
                replica = replica.loaded(peers: PeerActivity(hasPeers: hasPeers))
            }
            model.connect(&replica)
            #expect(model.delivered == Array(0..<model.published), "seed \(seed)")
        }
    }

    @Test(
        "a failover of the bridge neither loses nor duplicates outgoing messages",
        arguments: Model.Remote.allCases,
        [false, true]
    )
    func failover(remote: Model.Remote, isUnreachable: Bool) {
        for seed in self.seeds {
            var model = Model(remote, seed: seed)
            var original = Model.Replica()
            self.run(&original, in: &model)
            var replica = self.promote(original, in: &model, isUnreachable: isUnreachable)
            if !isUnreachable { self.run(&replica, in: &model) }
            model.connect(&replica)
            #expect(model.delivered == Array(0..<model.published), "seed \(seed)")
        }
    }

    @Test(
        "a bridge that switches between QoS 1 and 2 during a connection neither duplicates nor reorders messages",
        arguments: Model.Remote.allCases,
        [false, true]
    )
    func switching(remote: Model.Remote, startsInDoubt: Bool) {
        for seed in self.seeds {
            var model = Model(remote, seed: seed)
            var replica = Model.Replica(peers: PeerActivity(isPeerUnreachable: startsInDoubt))
            if !startsInDoubt { self.run(&replica, in: &model) }
            for _ in 0..<8 { model.publish(at: &replica) }
            model.connect(&replica, change: PeerActivity(isPeerUnreachable: !startsInDoubt))
            #expect(model.delivered == Array(0..<model.published), "seed \(seed)")
        }
    }

    @Test(
        "no outgoing message is lost if a bridge runs on two nodes because one node was wrongly declared dead",
        arguments: Model.Remote.allCases
    )
    func unknownRival(remote: Model.Remote) {
        for seed in self.seeds {
            var model = Model(remote, seed: seed)
            var original = Model.Replica()
            self.run(&original, in: &model)
            var replicas = [
                original.loaded(peers: PeerActivity(hasPeers: true, isPeerUnreachable: true)),
                self.promote(original, in: &model, isUnreachable: false),
            ]
            for _ in 0..<8 { self.run(&replicas[model.random(below: 2)], in: &model) }
            for side in replicas.indices { model.connect(&replicas[side]) }
            #expect(model.lost == [], "seed \(seed)")
        }
    }

    @Test(
        "a bridge loses no message if the remote broker refuses its PUBREL packets for stale packet identifiers",
        arguments: Model.Remote.allCases
    )
    func refusedSweeps(remote: Model.Remote) {
        for seed in self.seeds {
            var model = Model(remote, seed: seed)
            model.refusesSweeps = true
            var original = Model.Replica()
            self.run(&original, in: &model)
            var replicas = [original.loaded(peers: PeerActivity(hasPeers: true))]
            replicas.append(self.promote(original, in: &model, isUnreachable: false))
            for _ in 0..<8 { self.run(&replicas[model.random(below: 2)], in: &model) }
            for side in replicas.indices { for _ in 0..<4 { model.connect(&replicas[side]) } }
            #expect(model.lost == [], "seed \(seed)")
        }
    }

    private func lostInPartition(_ remote: Model.Remote, seed: UInt64, recovers: Bool) -> Set<Int> {
        var model = Model(remote, seed: seed, recovers: recovers)
        var original = Model.Replica()
        self.run(&original, in: &model)
        var replicas = [original, self.promote(original, in: &model, isUnreachable: true)]
        let isolated = PeerActivity(hasPeers: true, isPeerUnreachable: true)
        replicas[0].peers = isolated
        // The original session may cycle through all packet identifiers before the promoted replica's first sweep.
        for _ in 0..<model.random(below: 6) { self.run(&replicas[0], in: &model) }
        for _ in 0..<model.random(below: 12) {
            let side = model.random(below: 2)
            if model.random(below: 5) == 0 { replicas[side] = replicas[side].loaded(peers: isolated) }
            model.publish(at: &replicas[side])
            model.connectBriefly(&replicas[side])
        }
        var merged = replicas.remove(at: model.random(below: 2))
        merged.peers = PeerActivity(hasPeers: true, lastContested: model.now + .milliseconds(1))
        if model.random(below: 2) == 0 { merged = merged.loaded(peers: PeerActivity(hasPeers: true)) }
        for entry in replicas[0].queue where !entry.isReceived { Model.enqueue(entry.message, at: &merged) }
        self.run(&merged, in: &model)
        model.connect(&merged)
        return model.lost
    }

    @Test(
        "a bridge's PUBRELs for stale packet identifiers prevent the loss of outgoing messages in a network partition",
        arguments: Model.Remote.allCases
    )
    func partition(remote: Model.Remote) {
        for seed in self.seeds {
            #expect(self.lostInPartition(remote, seed: seed, recovers: true) == [], "seed \(seed)")
        }
        #expect(self.seeds.contains { !self.lostInPartition(remote, seed: $0, recovers: false).isEmpty })
    }
}
