import TestSupport
import Testing

@testable import LocalBroker

/// Fuzzing clients send random packets in random order, intact, corrupt or truncated, to real shards and connections in
/// virtual time. After each step, the broker's output and state must satisfy MQTT's rules and the broker's own.
///
/// `DUNLIN_FUZZ_INPUTS` sets the number of packets to send, and `DUNLIN_FUZZ_SEED` sets the seed of the first episode.
/// If either is set, each episode's seed is written to standard error before the episode begins. To replay an episode
/// that crashed, set `DUNLIN_FUZZ_SEED=n DUNLIN_FUZZ_INPUTS=1`.
@Suite("Connections under a fuzzer")
struct ConnectionFuzzTests {
    @Test("random packets in random order never make the broker violate a protocol rule or an invariant")
    func anything() throws {
        let firstSeed = TestEnvironment.number("DUNLIN_FUZZ_SEED")
        let inputsMax = TestEnvironment.number("DUNLIN_FUZZ_INPUTS")
        let isManual = firstSeed != nil || inputsMax != nil
        var seed = firstSeed ?? 1
        var inputs: UInt64 = 0
        var tally = FuzzTally()
        while inputs < inputsMax ?? TestEnvironment.scaled(5_000, full: 30_000) {
            if isManual { TestEnvironment.say("episode DUNLIN_FUZZ_SEED=\(seed)") }
            let world = try FuzzWorld(seed: seed)
            world.run(steps: 150)
            if let rule = world.brokenRule {
                let again = try FuzzWorld(seed: seed, isTracing: true)
                again.run(steps: 150)
                let trace = again.trace.suffix(60).joined(separator: "\n")
                Issue.record("DUNLIN_FUZZ_SEED=\(seed) DUNLIN_FUZZ_INPUTS=1: \(rule)\n\(trace)")
                return
            }
            inputs += UInt64(max(world.tally.inputs, 1))
            tally += world.tally
            seed += 1
        }
        if isManual { TestEnvironment.say("\(tally)") }
        // Check the coverage: a fuzzer whose clients are all refused at CONNECT would find nothing.
        if inputsMax ?? 30_000 >= 10_000 { #expect(tally.isVaried, "\(tally)") }
    }
}
