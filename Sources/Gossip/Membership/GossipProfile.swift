package import NIOCore

/// How fast membership moves. All members of a ring may differ: Serf agents in it keep their own timing.
package struct GossipProfile: Sendable, Equatable {
    /// The time between two rounds of probes, and the time a member has to answer one, directly or through others.
    package var probeInterval: TimeAmount
    /// How long a direct ping may take before others are asked to try.
    package var probeTimeout: TimeAmount
    /// Members probed in each round. memberlist probes one; with a few, the time until a death is noticed depends less
    /// on luck.
    package var probesPerInterval: Int
    /// Members asked to ping one that does not answer.
    package var indirectChecks: Int
    /// The time between two rounds of gossip while there is something to tell.
    package var gossipInterval: TimeAmount
    /// Members that each round of gossip goes to, in rings of more than `allPeersMax`.
    package var gossipNodes: Int
    /// How long gossip still goes to a dead member, so that one that was declared dead wrongly hears of it and refutes.
    package var gossipToTheDead: TimeAmount
    /// The time between two push/pull exchanges, in rings of up to 32 members.
    package var pushPullInterval: TimeAmount
    /// The least time between suspicion and death, in probe intervals. Beyond ten members it grows with the logarithm
    /// of the ring's size.
    package var suspicionMultiplier: Int
    /// The most time, as a multiple of the least. It applies while nobody else confirms the suspicion.
    package var suspicionMaxMultiplier: Int
    /// In rings of more than `allPeersMax` each node sends a broadcast `retransmitMultiplier * (log10(members) + 1)`
    /// times.
    package var retransmitMultiplier: Int
    /// The deadline of a stream.
    package var streamTimeout: TimeAmount
    /// The time between two attempts to reach dead members, in rings of up to 32 members.
    package var reconnectInterval: TimeAmount

    /// Up to this many members, every broadcast goes to all of them, the first time at once. Gossip to a random few
    /// does worst in rings of five to nine.
    static let allPeersMax = 16
    /// How often a broadcast goes to everyone in such a ring.
    static let allPeersRounds = 3
    /// The least time between two rounds that are started by news, not by the timer.
    static let roundDistance = TimeAmount.milliseconds(10)
    /// How long a node that leaves may take to tell everyone.
    package static let leaveTimeMax = TimeAmount.seconds(1)
    /// The highest local health score; 0 is healthy.
    static let healthScoreMax = 7

    /// A local network: a host that vanishes silently is declared dead within three seconds.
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

    /// Sites far apart, links that lose packets.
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

    /// One machine: tests and demonstrations.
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

    /// The time between two calls of members that are gone.
    var callInterval: TimeAmount { self.gossipInterval }

    /// How long a node that knows nobody waits to be called before it serves clients. The members it knew before its
    /// restart have found it by then, so that what its clients publish reaches them: see `Absentees`.
    package var callsAwaited: TimeAmount { self.callInterval.scaled(5) }

    /// How long a cluster member waits for a missing seed's response, and then before its next attempt.
    var missingSeedTimeout: TimeAmount { self.probeTimeout * 4 }
    var missingSeedInterval: TimeAmount { self.probeInterval * 2 }

    /// A running cluster finds a replaced seed within this time.
    package var seedDiscoveryTime: TimeAmount { self.missingSeedTimeout + self.missingSeedInterval * 2 }

    /// A silent member is declared dead within this time, in any ring of up to a thousand nodes
    /// (`docs/internals/gossip.md`).
    package var verdictTimeout: TimeAmount { self.probeInterval * 22 }

    /// Members probed in one round: enough that in a ring of `allPeersMax` somebody probes each member in each round.
    func probes(others: Int) -> Int {
        guard self.probesPerInterval > 1, others < Self.allPeersMax else { return self.probesPerInterval }
        return max(self.probesPerInterval, (others + 2) / 3)
    }
}
