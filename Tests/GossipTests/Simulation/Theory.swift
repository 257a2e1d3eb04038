import NIOCore

@testable import Gossip

#if canImport(Glibc)
import Glibc
#else
import Darwin
#endif

/// The bounds that SWIM and Lifeguard give for a cluster without packet loss, as formulas of the profile.
struct Theory {
    let profile: GossipProfile
    let size: Int

    private var others: Int { self.size - 1 }

    /// The number of probe rounds until some node probes a given member. Each node cycles through its list
    /// independently, so the chance that none reaches the member within three rounds is below e^-9.
    var roundsToFirstProbe: Int {
        let probes = self.profile.probes(others: self.others)
        return min((self.others + probes - 1) / probes, 3)
    }

    var suspicionMin: TimeAmount {
        self.profile.probeInterval.scaled(Double(self.profile.suspicionMultiplier) * max(1, log10(Double(self.size))))
    }

    /// The time until an update has reached every node. A small cluster sends it to all nodes at once. In a larger one
    /// it spreads like an epidemic, in log(n) / log(k + 1) + ln(n) / k rounds, plus a few for the last nodes.
    var dissemination: TimeAmount {
        guard self.size > GossipProfile.allPeersMax else { return self.profile.gossipInterval }
        let (count, notified) = (Double(self.size), Double(self.profile.gossipNodes))
        return self.profile.gossipInterval.scaled(log(count) / log(notified + 1) + log(count) / notified + 4)
    }

    /// The time from a host's failure until the last member declares it dead. It covers the wait for a probe, the
    /// probe, the minimum suspicion timeout (which applies once a second accuser confirms), and the dissemination of
    /// both the suspicion and the death.
    var detection: TimeAmount {
        self.profile.probeInterval.scaled(Double(self.roundsToFirstProbe + 1)) + self.suspicionMin
            + self.dissemination + self.dissemination
    }
}
