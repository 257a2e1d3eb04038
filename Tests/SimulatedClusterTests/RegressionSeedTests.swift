import TestSupport
import Testing

/// Seeds that have failed in a random run. A change of timing gives a seed another course, so a script or a test of the
/// checker covers each case too.
@Suite("Seeds of the simulated cluster that have failed", .enabled(if: TestEnvironment.isFull))
struct RegressionSeedTests {
    @Test(
        "simulations with seeds that once failed now meet the delivery guarantees and stay within the anomaly limits",
        arguments: [
            // A stalled node read an abandoned CONNECT, and was then declared dead.
            (.pauses, 514_655_187),
            // Without disks, a restarted node did not know the older session on an unreachable one.
            (.all, 1_008_315_895),
            // A starting node published a will before it had the subscription table of a promoted replica.
            (.all, 466_654_692),
            // The outbox still waited for a member that had returned and then left.
            (.outages, 182_951_269),
            // A promoted replica deleted a delayed will before the adopting node had stored it.
            (.all, 86),
            // A migrated session still rejected a lagging peer's messages after that peer's copy was merged into it.
            (.all, 836_476_440),
            // A promoted replica's host failed before it had redirected a will.
            (.all, 730_001_083),
            // A slow claim accepted an abandoned CONNECT after the client's next one.
            (.crashes, 730_001_081),
            // Jobs stayed in the backlog of a member that had left during a partition.
            (.outages, 469_335_939),
            // One fault repeated a whole burst.
            (.partitions, 514_655_187), (.outages, 514_655_179), (.all, 91),
        ] as [(ClusterSimulation.FaultProfile, UInt64)]
    )
    func passes(profile: ClusterSimulation.FaultProfile, seed: UInt64) throws {
        let simulation = try ClusterSimulation(seed: seed, profile: profile)
        #expect(simulation.run() == nil)
        var tally = Tally()
        tally.add(simulation)
        #expect(tally.excesses(for: profile) == [])
    }
}
