import NIOCore
import Testing

@testable import Gossip

/// Injects random faults of all kinds. `DUNLIN_SIMULATION_RUNS` sets the number of runs. A failure prints its trace and
/// the seed that reproduces it.
@Suite("Clusters under random faults", .ownThread)
struct ChaosTests {
    @Test("gossip state stays bounded during random faults, and all live nodes agree on the membership afterwards")
    func chaos() {
        var slowest = (seconds: 0.0, seed: UInt64(0))
        for seed in Seeds.first(12) {
            let chaos = Chaos(seed: seed)
            if let rule = chaos.run() {
                let again = Chaos(seed: seed, isTracing: true)
                _ = again.run()
                let trace = again.simulation.trace.suffix(200).joined(separator: "\n")
                Issue.record("\(Seeds.replay(seed)): \(rule)\n\(trace)")
                return
            }
            let seconds = Double(chaos.settledAfter?.nanoseconds ?? 0) / 1e9
            if seconds > slowest.seconds { slowest = (seconds, seed) }
        }
        print("measured: slowest agreement after chaos: \(slowest.seconds) s, seed \(slowest.seed)")
    }
}
