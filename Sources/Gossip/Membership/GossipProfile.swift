package import NIOCore

/// The timing of the membership protocol. Members of one cluster may use different profiles, and Serf agents keep their
/// own timing.
package struct GossipProfile: Sendable, Equatable {
    /// The time between two rounds of probes, and the time a member has to respond to one, directly or through others.
    package var probeInterval: TimeAmount
    /// How long a direct ping may take before others are asked to try.
    package var probeTimeout: TimeAmount
    /// The number of members probed in each round. memberlist probes one. Probing several makes the detection time less
    /// dependent on chance.
    package var probesPerInterval: Int
    /// The number of members that are asked to ping an unresponsive one.
    package var indirectChecks: Int
    /// The time between two rounds of gossip while broadcasts are queued.
    package var gossipInterval: TimeAmount
    /// The number of members that receive each round of gossip, in clusters of more than `allPeersMax`.
    package var gossipNodes: Int
    /// How long gossip is still sent to a dead member, so that a member that was wrongly declared dead can refute that.
    package var gossipToTheDead: TimeAmount
    /// The time between two push/pull exchanges, in clusters of up to 32 members.
    package var pushPullInterval: TimeAmount
    /// The minimum time from suspecting a member to declaring it dead, in probe intervals. Beyond ten members, it grows
    /// with the logarithm of the cluster size.
    package var suspicionMultiplier: Int
    /// The maximum suspicion time, as a multiple of the minimum. It applies while no other member confirms the
    /// suspicion.
    package var suspicionMaxMultiplier: Int
    /// In clusters of more than `allPeersMax`, each node sends a broadcast `retransmitMultiplier * (log10(members) +
    /// 1)` times.
    package var retransmitMultiplier: Int
    /// The deadline of a stream.
    package var streamTimeout: TimeAmount
    /// The time between two attempts to reach dead members, in clusters of up to 32 members.
    package var reconnectInterval: TimeAmount

    /// In clusters of up to this size, every broadcast goes to all members, and its first round starts immediately.
    /// Gossip to a few random members performs worst in clusters of five to nine.
    static let allPeersMax = 16
    /// How many times a broadcast is sent to all members of a cluster of up to `allPeersMax` nodes.
    static let allPeersRounds = 3
    /// The minimum time between two rounds that are triggered by new broadcasts rather than by the timer.
    static let roundIntervalMin = TimeAmount.milliseconds(10)
    /// The maximum time that a leaving node takes to notify the other members.
    package static let leaveTimeMax = TimeAmount.seconds(1)
    /// The highest local health score; 0 is healthy.
    static let healthScoreMax = 7

    /// For a local network. An unresponsive host is declared dead within three seconds.
    package static let lan = GossipProfile(
        probeInterval: .milliseconds(500),
        probeTimeout: .milliseconds(250),
        probesPerInterval: 3,
        indirectChecks: 3,
        gossipInterval: .milliseconds(100),
        gossipNodes: 4,
        gossipToTheDead: .seconds(30),
        pushPullInterval: .seconds(15),
        suspicionMultiplier: 3,
        suspicionMaxMultiplier: 4,
        retransmitMultiplier: 4,
        streamTimeout: .seconds(5),
        reconnectInterval: .seconds(1)
    )

    /// For distant sites and lossy links.
    package static let wan = GossipProfile(
        probeInterval: .seconds(3),
        probeTimeout: .milliseconds(1_500),
        probesPerInterval: 1,
        indirectChecks: 3,
        gossipInterval: .milliseconds(300),
        gossipNodes: 4,
        gossipToTheDead: .seconds(60),
        pushPullInterval: .seconds(60),
        suspicionMultiplier: 5,
        suspicionMaxMultiplier: 6,
        retransmitMultiplier: 4,
        streamTimeout: .seconds(15),
        reconnectInterval: .seconds(10)
    )

    /// For tests and demonstrations on one machine.
    package static let local = GossipProfile(
        probeInterval: .milliseconds(200),
        probeTimeout: .milliseconds(100),
        probesPerInterval: 3,
        indirectChecks: 1,
        gossipInterval: .milliseconds(50),
        gossipNodes: 4,
        gossipToTheDead: .seconds(15),
        pushPullInterval: .seconds(10),
        suspicionMultiplier: 3,
        suspicionMaxMultiplier: 4,
        retransmitMultiplier: 2,
        streamTimeout: .seconds(1),
        reconnectInterval: .seconds(1)
    )

    /// The time between two rounds of rejoin probes.
    var rejoinProbeInterval: TimeAmount { self.gossipInterval }

    /// How long a node that knows no members waits for a rejoin probe before it serves clients. By then, the members
    /// that it knew before its restart have found it, so its clients' messages reach them. See `DepartedMembers`.
    package var rejoinProbeWait: TimeAmount { self.rejoinProbeInterval.scaled(5) }

    /// How long a cluster member waits for a missing seed's response, and then before its next attempt.
    var missingSeedTimeout: TimeAmount { self.probeTimeout * 4 }
    var missingSeedInterval: TimeAmount { self.probeInterval * 2 }

    /// A running cluster finds a replaced seed within this time.
    package var seedDiscoveryTime: TimeAmount { self.missingSeedTimeout + self.missingSeedInterval * 2 }

    /// An unresponsive member is declared dead within this time, in any cluster of up to a thousand nodes
    /// (`docs/internals/gossip.md`).
    package var failureDetectionTimeout: TimeAmount { self.probeInterval * 22 }

    /// The number of members to probe in one round. It is high enough that, in a cluster of up to `allPeersMax`, each
    /// member is probed by some node in each round.
    func probes(others: Int) -> Int {
        guard self.probesPerInterval > 1, others < Self.allPeersMax else { return self.probesPerInterval }
        return max(self.probesPerInterval, (others + 2) / 3)
    }
}
