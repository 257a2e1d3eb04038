import DunlinClusterCore
package import NIOCore
import Support

extension LinkHub {
    /// Waits until there are peers and this node has the subscriptions and retained messages of all of them. Call it
    /// once, at the start.
    ///
    /// - Parameter gracePeriod: how long to wait for a first peer; nil for `timeout`.
    /// - Returns: false after a timeout, or if the wait was cancelled.
    package func whenInSync(
        within timeout: TimeAmount,
        orAloneFor gracePeriod: TimeAmount? = nil
    ) -> EventLoopFuture<Bool> {
        guard !self.isFirstSyncOver else { return self.loop.makeSucceededFuture(false) }
        let promise = self.loop.makePromise(of: Bool.self)
        self.firstSync = promise
        self.loop.assumeIsolated().scheduleTask(in: timeout) { [weak self] in self?.finishFirstSync(false) }
        if let gracePeriod {
            self.loop.assumeIsolated().scheduleTask(in: gracePeriod) { [weak self] in
                if let self, self.peers.isEmpty { self.finishFirstSync(false) }
            }
        }
        self.onProgress()
        return promise.futureResult
    }

    private func isMember(_ name: String) -> Bool { self.admission?.isMember(name) ?? true }

    func linkedCount(besides name: String) -> UInt16 {
        // Report no count to or from a promoted replica, which learns of the members from its host, not from gossip.
        guard !name.isPromotedReplicaName, !self.configuration.name.isPromotedReplicaName else { return 0 }
        let linked = self.peers.values.filter { $0.name != name && $0.outgoing.feed != nil }
        return UInt16(clamping: linked.count { self.isMember($0.name) })
    }

    /// Whether this node knows of at least as many members as any peer has reported links to. Gossip may report members
    /// one at a time, and a member that is still unknown may have sessions of this node's clients, or messages for
    /// them.
    var knowsAllMembers: Bool {
        self.mostLinked.count == 0 || self.peers.keys.count { self.isMember($0) } > self.mostLinked.count
    }

    func noteLinkedCount(of hello: LinkHello) {
        guard hello.linkedCount > self.mostLinked.count || hello.origin == self.mostLinked.peer else { return }
        self.mostLinked = (hello.origin, Int(hello.linkedCount))
    }

    /// A peer has caught up further, or is gone.
    func onProgress() {
        if self.rejection.isRejected { self.rejection.update(from: self) }
        guard self.firstSync != nil, self.isInSync, self.knowsAllMembers else { return }
        guard self.admission?.delaysFirstSync != true else { return }
        self.finishFirstSync(true)
    }

    func finishFirstSync(_ isInSync: Bool) {
        self.isFirstSyncOver = true
        self.firstSync.take()?.succeed(isInSync)
    }
}
