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
        // A node without a disk has a share group's message, and an old replica lacks the only member.
        (303, .all),
        // A session that is not persistent is merged with a copy that was loaded for its will.
        (309, .sites),
        // A primary restarts before a peer has linked with its old replica.
        (232, .crashes), (364, .crashes),
        // The destination of a migration restarts, begins a new session for the client, and fails again.
        (483, .all),
        // A control message is queued for a promoted replica that never becomes a peer.
        (43, .partitions), (164, .all),
        // A backlog is redirected to a session that has received the message on a node without a disk.
        (140, .all),
        // An adopted session is resumed, its node restarts, and it is merged with its original.
        (224, .all),
        // A connected session is merged with a stored one from a node whose clock is ahead.
        (419, .sites),
        // A node restarts with a replica that it knew to be superseded.
        (163, .sites),
        // A backlog has a message at QoS 0 that a merged session has already received at QoS 1.
        (234, .pauses),
        // A node restarts without a disk, and gets a stored backlog for a share group before it knows the members.
        (88, .crashes),
        // A session migrates after it has queued an older retained value behind the newest one.
        (14, .pauses),
        // A late retained value is withheld from a subscriber at QoS 0.
        (84, .pauses),
        // A retained value is repaired on a node with an offline copy of a subscriber's session.
        (97, .all), (17, .sites),
        // A retained value reaches a subscriber before its node's store, or an older one is routed but not sent.
        (98, .outages), (95, .pauses),
        // A client begins a new session on a restarted node while the old one is on an absent node.
        (8, .sites),
        // A client resumes a remnant while its session is migrating, with an unfinished QoS 2 delivery.
        (104, .outages),
        // A retained value is repaired while a peer keeps messages in its outbox.
        (282, .outages),
        // Older retained values are redirected to a copy of a session during its merge, which then discards them.
        (127, .sites),
        // A link returns while a claim waits only for the replica of a node that it has already asked.
        (82, .partitions), (63, .all),
        // A peer announces a session and refuses the claim, which receives another copy from a third node.
        (49, .partitions),
        // Two nodes give different retained values the same timestamp.
        (11, .pauses),
        // An isolated node promotes an old replica, and publishes the retained will of a device's earlier connection.
        (74, .sites),
        // Without disks or replicas, the message that set a retained value arrives after a repair has sent that value.
        (22, .crashes), (22, .all),
        // An unacknowledged retained deletion survives only in a replicated queue.
        (70, .all),
    ]

    static let unfixed: [(UInt64, ClusterSimulation.Weather)] = [
        // A node without a disk or replica dies as it delivers a QoS 2 message to a share group. Another member gets it too.
        (253, .all),
        // A node delivers a retained message and dies before it has stored it. The subscriber ends on that value.
        (508_839_576, .all),
        // A merge releases a packet identifier that both sessions used, and that the client has just completed.
        (508_839_595, .all),
    ]

    @Test(arguments: Self.fixed)
    func passes(seed: UInt64, weather: ClusterSimulation.Weather) throws {
        #expect(try ClusterSimulation(seed: seed, weather: weather).run() == nil)
    }

    @Test(arguments: Self.unfixed)
    func knownFailure(seed: UInt64, weather: ClusterSimulation.Weather) throws {
        let failure = try ClusterSimulation(seed: seed, weather: weather).run()
        // These are unfixed faults of the broker. A seed that passes fails this test, and then belongs in `fixed`.
        withKnownIssue { #expect(failure == nil) }
    }
}
