import TestSupport
import Testing

/// Seeds of `ClusterSimulationTests/promises` that have failed, run with the same settings.
@Suite(
    "Seeds that have failed",
    .enabled(if: TestEnvironment.isFull && TestEnvironment.text("SWIFT_DETERMINISTIC_HASHING") != nil)
)
struct RegressionSeedTests {
    static let fixed: [(UInt64, ClusterSimulation.Weather)] = [
        // Only the destination of a migration knows that a publisher's node has restarted.
        (307, .crashes),
        // A share group's message arrives for a migrating session, and its source dies.
        (369, .crashes),
        // A marker goes to the promoted replica of a restarted destination.
        (353, .all),
        // A share group's message reaches a node that does not know the members yet.
        (177, .sites), (357, .sites),
    ]

    static let unfixed: [(UInt64, ClusterSimulation.Weather)] = [
        // A message is lost after the promotion of a replica that lacks its session.
        (222, .all), (303, .all),
        // A message or will arrives twice.
        (166, .all), (253, .all), (293, .all), (370, .all), (217, .sites), (309, .sites),
        // A will is out of date.
        (418, .crashes),
        // An interrupted adoption leaves a second session.
        (232, .pauses),
        // A session or outbox segment stays in storage.
        (213, .outages),
    ]

    @Test(arguments: Self.fixed)
    func passes(seed: UInt64, weather: ClusterSimulation.Weather) throws {
        #expect(try ClusterSimulation(seed: seed, weather: weather).run() == nil)
    }

    @Test(arguments: Self.unfixed)
    func knownFailure(seed: UInt64, weather: ClusterSimulation.Weather) throws {
        let failure = try ClusterSimulation(seed: seed, weather: weather).run()
        withKnownIssue { #expect(failure == nil) }
    }
}
