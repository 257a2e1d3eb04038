import NIOCore
import TestSupport
import Testing

@testable import DunlinBridgeCore

@Suite("Outgoing QoS 2 on a shared remote session")
struct RecoveryOutgoingTests {
    typealias Model = RecoveryOutgoingModel

    private let seeds: Range<UInt64> = 0..<TestEnvironment.scaled(100, full: 1_000)

    private func run(_ copy: inout Model.Copy, in model: inout Model) {
        for _ in 0..<3 {
            model.publish(at: &copy)
            model.connectBriefly(&copy)
        }
        model.publish(at: &copy)
        model.connect(&copy, steps: model.random(below: 12))
    }

    private func promote(_ copy: Model.Copy, in model: inout Model, isUnreachable: Bool) -> Model.Copy {
        var replica = copy.loaded(
            peers: PeerActivity(hasPeers: true, isTakeover: true, isPeerUnreachable: isUnreachable)
        )
        replica.lastPacketID = (replica.lastPacketID + UInt16(model.random(below: 6))) % Model.packetIDMax
        model.publish(at: &replica)
        return replica
    }

    @Test("restarts neither lose nor duplicate", arguments: Model.Remote.allCases, [false, true])
    func restarts(remote: Model.Remote, hasPeers: Bool) {
        for seed in self.seeds {
            var model = Model(remote, seed: seed)
            var copy = Model.Copy()
            for _ in 0..<4 {
                self.run(&copy, in: &model)
                copy = copy.loaded(peers: PeerActivity(hasPeers: hasPeers))
            }
            model.connect(&copy)
            #expect(model.delivered == Array(0..<model.published), "seed \(seed)")
        }
    }

    @Test("a failover neither loses nor duplicates", arguments: Model.Remote.allCases, [false, true])
    func failover(remote: Model.Remote, isUnreachable: Bool) {
        for seed in self.seeds {
            var model = Model(remote, seed: seed)
            var original = Model.Copy()
            self.run(&original, in: &model)
            var replica = self.promote(original, in: &model, isUnreachable: isUnreachable)
            if !isUnreachable { self.run(&replica, in: &model) }
            model.connect(&replica)
            #expect(model.delivered == Array(0..<model.published), "seed \(seed)")
        }
    }

    private func lostInPartition(_ remote: Model.Remote, seed: UInt64, recovers: Bool) -> Set<Int> {
        var model = Model(remote, seed: seed, recovers: recovers)
        var original = Model.Copy()
        self.run(&original, in: &model)
        var copies = [original, self.promote(original, in: &model, isUnreachable: true)]
        let isolated = PeerActivity(hasPeers: true, isPeerUnreachable: true)
        copies[0].peers = isolated
        // The original continues, but does not use a whole cycle of identifiers before the replica's first sweep.
        model.publish(at: &copies[0])
        model.connectBriefly(&copies[0])
        while !model.connect(&copies[1], steps: model.random(below: 60)) {}
        for _ in 0..<12 {
            let side = model.random(below: 2)
            if model.random(below: 5) == 0 { copies[side] = copies[side].loaded(peers: isolated) }
            model.publish(at: &copies[side])
            model.connectBriefly(&copies[side])
        }
        var merged = copies.remove(at: model.random(below: 2))
        merged.peers = PeerActivity(hasPeers: true, lastContested: model.now + .milliseconds(1))
        for entry in copies[0].queue where !entry.isReceived { Model.enqueue(entry.message, at: &merged) }
        self.run(&merged, in: &model)
        model.connect(&merged)
        return model.lost
    }

    @Test("a partition loses messages only without recovery", arguments: Model.Remote.allCases)
    func partition(remote: Model.Remote) {
        for seed in self.seeds {
            #expect(self.lostInPartition(remote, seed: seed, recovers: true) == [], "seed \(seed)")
        }
        #expect(self.seeds.contains { !self.lostInPartition(remote, seed: $0, recovers: false).isEmpty })
    }
}
