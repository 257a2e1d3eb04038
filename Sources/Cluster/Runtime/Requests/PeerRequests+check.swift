import DunlinClusterCore
import NIOCore

/// Collects the reports of all nodes for a check. The requests travel over the links, so they reach only members and
/// have the links' authentication and encryption.
extension PeerRequests {
    /// Asks every member once.
    ///
    /// - Returns: this node's own report first, then one response for each member, after `timeout` at the latest.
    func gatherReports(within timeout: TimeAmount) -> EventLoopFuture<[CheckResponse]> {
        self.lastCheck += 1
        let request = self.lastCheck
        let own = CheckResponse(
            name: self.hub.configuration.name,
            epoch: self.hub.configuration.epoch,
            outcome: .report(self.withoutPromotedReplicas(self.report(for: request)))
        )
        let promise = self.hub.loop.makePromise(of: [CheckResponse].self)
        let gathering = CheckGathering(own: own, promise: promise)
        self.gatherings[request] = gathering
        // If a link fails meanwhile, its peer counts as unresponsive.
        for peer in self.hub.peers.values where !self.failover.isPromotedReplica(peer.name) {
            if peer.outgoing.phase == .up {
                gathering.onQueried(peer.name, epoch: peer.epoch)
                peer.outgoing.send(.checkRequest(request))
            } else {
                gathering.onUnlinked(peer.name, epoch: peer.epoch, reason: peer.outgoing.failure)
            }
        }
        if gathering.isComplete { self.finishCheck(request) }
        self.hub.loop.assumeIsolated().scheduleTask(in: timeout) { [weak self] in self?.finishCheck(request) }
        return promise.futureResult
    }

    /// Ends all checks, because no further reports will arrive.
    func finishChecks() {
        for request in Array(self.gatherings.keys) { self.finishCheck(request) }
    }

    private func finishCheck(_ request: UInt64) {
        self.gatherings.removeValue(forKey: request)?.finish()
    }

    /// A part of a peer's report has arrived. It is ignored if the check has ended.
    func onReport(_ part: CheckReport, from link: OutgoingLink) throws(LinkError) {
        guard let gathering = self.gatherings[part.request] else { return }
        try gathering.onPart(self.withoutPromotedReplicas(part), from: link.name, epoch: link.epoch)
        if gathering.isComplete { self.finishCheck(part.request) }
    }

    /// Promoted replicas are link peers but not members. Reports list them, so the checking node removes them.
    private func withoutPromotedReplicas(_ report: CheckReport) -> CheckReport {
        var filtered: CheckReport = report
        filtered.peers.removeAll(where: { self.failover.isPromotedReplica($0.name) })
        return filtered
    }

    /// This node's own report.
    func report(for request: UInt64) -> CheckReport {
        let peers = self.hub.peers.values.sorted { $0.name < $1.name }.map { peer in
            CheckReport.Peer(
                name: peer.name,
                epoch: peer.epoch,
                isOutgoingUp: peer.outgoing.phase == .up,
                isIncomingUp: peer.incoming != nil,
                reason: peer.outgoing.failure ?? "",
                table: peer.table.state
            )
        }
        var report = CheckReport(
            request: request,
            retainedCount: UInt64(self.hub.host.retainedCount),
            retainedDigests: self.hub.host.retainedDigests(),
            states: self.hub.ownTable.latestStates,
            peers: peers
        )
        report.wallMilliseconds = self.hub.host.clocks.wall
        report.lacksReplica = self.failover.missingReplicas > 0 && self.failover.lacksReplicaNode()
        report.lacksZones = self.failover.replication?.status?.lacksZones ?? false
        report.missingReplicas = UInt64(clamping: self.failover.missingReplicas)
        report.unsafeBacklog = UInt64(clamping: self.failover.backlogs.unsafeMessages)
        return report
    }
}
