import DunlinClusterCore
package import NIOCore

/// The state of the node's links.
extension LinkHub {
    package var totals: LinkTotals {
        var totals = LinkTotals()
        for peer in self.peers.values { totals.add(peer.statisticsNow) }
        totals.sums.addCounters(of: self.countedBefore)
        totals.failures = self.failureCounts
        return totals
    }

    package var statistics: [LinkStatistics] {
        self.peers.values.map(\.statisticsNow).sorted { $0.peer < $1.peer }
    }

    /// The peers that may be running, but cannot be reached or whose subscriptions may be out of date here.
    var stalePeers: [String] {
        let linking: [LinkPeer] = self.peers.values.filter {
            $0.outgoing.phase != .up || $0.incoming?.isTableCurrent != true
        }
        // An entry with epoch 0 only holds control messages for a node that has never been a peer.
        return linking.map(\.name) + self.absentPeers.filter { $0.value.isUnresponsive && $0.value.epoch != 0 }.keys
    }

    /// The complete status, including the round-trip times, which are read from the kernel.
    package func status() -> EventLoopFuture<ClusterStatus> {
        var status = ClusterStatus()
        status.tableSequence = self.ownTable.sequence
        status.tableCount = self.ownTable.count
        status.tableDigest = self.ownTable.digest
        status.totals = self.totals
        status.certificateExpirySeconds = self.credentials.expirySeconds
        let links = self.peers.values.map { peer in
            let statistics = peer.statisticsNow
            return peer.outgoing.roundTripMicroseconds.map { roundTrip in
                var statistics = statistics
                statistics.roundTripMicroseconds = roundTrip
                return statistics
            }
        }
        return EventLoopFuture.whenAllSucceed(links, on: self.loop).map { [status] links in
            var status = status
            status.links = links.sorted { $0.peer < $1.peer }
            return status
        }
    }
}
