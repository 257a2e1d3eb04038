import DunlinClusterCore
import NIOCore

/// The state of a restarted node while it learns whether another node has adopted its stored sessions.
///
/// The node opens no links at first, and refuses its peers' hellos. Each hello carries the failover record for this
/// node, if there is one. The node discards its sessions if the promoted replica contained everything that the node had
/// acknowledged or, for a replica that may be stale, everything that the node had stored. Otherwise the node keeps its
/// sessions, and they are merged with those from the replica. The sessions whose clients were connected become
/// provisional, so that their wills wait for the merge.
///
/// A replica reports batch 0 if it has been repaired, or was found at startup and was too large to verify. The primary
/// then keeps its own sessions.
struct StartupFailoverCheck {
    /// The boot epoch in which this node last had the sessions.
    let bootEpoch: UInt64
    /// The peers whose hellos have arrived.
    var heard: Set<String> = []
    /// The newest replica that was promoted; nil if there is none.
    var failoverRecord: LinkHello.FailoverRecord?
    var promise: EventLoopPromise<LinkHello.FailoverRecord?>?

    mutating func onHello(_ hello: LinkHello) {
        self.heard.insert(hello.origin)
        // Gossip may have raised the boot epoch above the stored one.
        guard let failoverRecord = hello.failoverRecord, failoverRecord.epoch >= self.bootEpoch else { return }
        if let known = self.failoverRecord, (known.epoch, known.batch) >= (failoverRecord.epoch, failoverRecord.batch) {
            return
        }
        self.failoverRecord = failoverRecord
    }
}

/// Records that another node has adopted the sessions that this node had stored. A member that does not know this yet
/// would send its backlog for them here, so its link is refused for a short time. Meanwhile that member keeps this
/// node's old routes, except those of share groups.
struct AdoptionNotice {
    static let timeout = TimeAmount.milliseconds(500)
    /// A promoted replica that is still running may be waiting for a member that its host cannot reach. This node can
    /// now relay between the two, but gossip needs a few seconds to discover that.
    static let timeoutDuringPromotion = TimeAmount.seconds(5)

    let failoverRecord: LinkHello.FailoverRecord
    let since: NIODeadline

    func mustWait(_ hello: LinkHello, isPromoted: Bool, now: NIODeadline) -> Bool {
        now - self.since < (isPromoted ? Self.timeoutDuringPromotion : Self.timeout)
            && (hello.failoverRecord?.epoch ?? 0) < self.failoverRecord.epoch
    }
}

extension FailoverCoordinator {
    /// Whether a member's link is refused for now, because it would deliver the backlog of this node's former sessions.
    func mustWait(_ hello: LinkHello) -> Bool {
        guard let adoptionNotice = self.adoptionNotice else { return false }
        let former = NodeID(name: self.hub.configuration.name, epoch: adoptionNotice.failoverRecord.epoch)
        return adoptionNotice.mustWait(hello, isPromoted: self.hasPromotedReplica(former), now: self.hub.loop.now)
    }

    /// Waits until all known members have sent their hellos.
    ///
    /// - Parameter gracePeriod: how long to wait for a first member; nil for `timeout`.
    /// - Returns: the record of the failover in which another node adopted this node's sessions; nil if there was none.
    func whenStartupCheckFinishes(
        within timeout: TimeAmount,
        orAloneFor gracePeriod: TimeAmount?
    ) -> EventLoopFuture<LinkHello.FailoverRecord?> {
        guard self.startupCheck != nil else { return self.hub.loop.makeSucceededFuture(nil) }
        let promise = self.hub.loop.makePromise(of: LinkHello.FailoverRecord?.self)
        self.startupCheck?.promise = promise
        self.hub.loop.assumeIsolated().scheduleTask(in: timeout) { [weak self] in self?.finishStartupCheck() }
        if let gracePeriod {
            self.hub.loop.assumeIsolated().scheduleTask(in: gracePeriod) { [weak self] in
                if let self, self.hub.peers.isEmpty { self.finishStartupCheck() }
            }
        }
        self.finishStartupCheckIfAllHeard()
        return promise.futureResult
    }

    func finishStartupCheckIfAllHeard() {
        guard let check = self.startupCheck, !self.hub.peers.isEmpty, check.heard.isSuperset(of: self.hub.peers.keys),
            self.hub.knowsAllMembers
        else { return }
        self.finishStartupCheck()
    }

    func finishStartupCheck() {
        self.startupCheck?.promise.take()?.succeed(self.startupCheck?.failoverRecord)
    }

    /// Opens and accepts links from now on.
    func beginLinks() {
        self.finishStartupCheck()
        if let check = self.startupCheck, let failoverRecord = check.failoverRecord {
            self.onProvenDead(NodeID(name: self.hub.configuration.name, epoch: check.bootEpoch))
            self.adoptionNotice = AdoptionNotice(failoverRecord: failoverRecord, since: self.hub.loop.now)
        }
        self.startupCheck = nil
        self.outbox?.restore()
        for peer in self.hub.peers.values.sorted(by: { $0.name < $1.name }) { peer.outgoing.connect() }
    }
}
