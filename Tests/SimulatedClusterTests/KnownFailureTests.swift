import TestSupport
import Testing

/// Seeds that fail the checks of `ClusterSimulationTests.promises` and are not fixed.
///
/// A change of timing can make a seed pass without fixing its cause. Replace such a seed instead of deleting its test.
@Suite(
    "Known failures of the simulated cluster",
    .enabled(if: TestEnvironment.isFull && TestEnvironment.text("SWIFT_DETERMINISTIC_HASHING") != nil)
)
struct KnownFailureTests {
    @Test("a client finds its session at the node of its last connection")
    func abandonedConnect() throws {
        let failure = try ClusterSimulation(seed: 514_655_187, weather: .pauses).run()
        withKnownIssue("a stalled node moves the session for an abandoned CONNECT, and is then declared dead") {
            #expect(failure == nil)
        } matching: { _ in
            failure == "c0 is back at n1 and has lost its session"
        }
    }

    @Test("a client gets a message for which its newer session had subscribed before it was lost")
    func unknownOlderSession() throws {
        let failure = try ClusterSimulation(seed: 1_008_315_895, weather: .all).run()
        withKnownIssue("without disks, a restarted node does not know the older session on an unreachable one") {
            #expect(failure == nil)
        } matching: { _ in
            failure?.hasPrefix("c4 never gets message 97 ") == true
        }
    }

    /// A partition's backlog, or a publisher's retransmissions, reach a session that began after the first delivery.
    @Test(
        "one burst of duplicates stays below the ceiling",
        arguments: zip([ClusterSimulation.Weather.partitions, .outages], [514_655_187, 514_655_179] as [UInt64])
    )
    func burst(weather: ClusterSimulation.Weather, seed: UInt64) throws {
        let simulation = try ClusterSimulation(seed: seed, weather: weather)
        #expect(simulation.run() == nil)
        var tally = Tally()
        tally.add(simulation)
        let excesses = tally.excesses(for: weather)
        withKnownIssue("the ceiling allows 30 duplicates in a small sample, and a burst has up to 200") {
            #expect(excesses == [])
        } matching: { _ in
            excesses.allSatisfy { $0.hasPrefix("newSession: ") }
        }
    }
}
