import DunlinClusterCore
import NIOCore

/// What a node waits for when it is back in a new boot epoch: that the others say, with their hellos, whether another node
/// has taken over the sessions that it had stored. Until then it accepts no link and opens none.
struct FirstWords {
    /// The boot epoch in which it had these sessions.
    let bootEpoch: UInt64
    /// Those that have said hello.
    var heard: Set<String> = []
    /// The newest copy that was opened; nil for none.
    var successor: LinkHello.Successor?
    var promise: EventLoopPromise<LinkHello.Successor?>?

    mutating func onHello(_ hello: LinkHello) {
        self.heard.insert(hello.origin)
        // The ring may have made the boot epoch higher than the stored one.
        guard let successor = hello.successor, successor.epoch >= self.bootEpoch else { return }
        if let known = self.successor, (known.epoch, known.batch) >= (successor.epoch, successor.batch) { return }
        self.successor = successor
    }
}

/// Another node has taken over the sessions that this one had stored. Members that do not know it yet would send what they
/// have kept for these sessions here, so they have to wait.
struct TakenOver {
    static let patience = TimeAmount.milliseconds(500)
    /// A stand-in that is still open waits for a member that its host cannot reach. With this node back, there is a relay
    /// between the two, and gossip needs a few seconds to find that out.
    static let patienceWithStandIn = TimeAmount.seconds(5)

    let successor: LinkHello.Successor
    let since: NIODeadline

    func mustWait(_ hello: LinkHello, isStandInOpen: Bool, now: NIODeadline) -> Bool {
        now - self.since < (isStandInOpen ? Self.patienceWithStandIn : Self.patience)
            && (hello.successor?.epoch ?? 0) < self.successor.epoch
    }
}

extension FailoverCoordinator {
    /// Whether a member's link is refused for now, as it would bring what is for the sessions that this node had.
    func mustWait(_ hello: LinkHello) -> Bool {
        guard let takenOver = self.takenOver else { return false }
        let former = NodeID(name: self.hub.configuration.name, epoch: takenOver.successor.epoch)
        return takenOver.mustWait(hello, isStandInOpen: self.isStoodInFor(former), now: self.hub.loop.now)
    }

    /// Waits until all members that are found have said hello.
    ///
    /// - Parameter patience: how long to wait for a first member; nil for `timeout`.
    /// - Returns: the copy with which another node has taken over this one's sessions; nil for none.
    func whenFirstWords(
        within timeout: TimeAmount,
        orAloneFor patience: TimeAmount?
    ) -> EventLoopFuture<LinkHello.Successor?> {
        guard self.firstWords != nil else { return self.hub.loop.makeSucceededFuture(nil) }
        let promise = self.hub.loop.makePromise(of: LinkHello.Successor?.self)
        self.firstWords?.promise = promise
        self.hub.loop.assumeIsolated().scheduleTask(in: timeout) { [weak self] in self?.finishFirstWords() }
        if let patience {
            self.hub.loop.assumeIsolated().scheduleTask(in: patience) { [weak self] in
                if let self, self.hub.peers.isEmpty { self.finishFirstWords() }
            }
        }
        self.finishFirstWordsIfHeard()
        return promise.futureResult
    }

    func finishFirstWordsIfHeard() {
        guard let words = self.firstWords, !self.hub.peers.isEmpty, words.heard.isSuperset(of: self.hub.peers.keys),
            self.hub.knowsAllMembers
        else { return }
        self.finishFirstWords()
    }

    func finishFirstWords() {
        self.firstWords?.promise.take()?.succeed(self.firstWords?.successor)
    }

    /// Accepts links from now on, and opens them.
    func beginLinks() {
        self.finishFirstWords()
        if let words = self.firstWords, let successor = words.successor {
            self.onProvenDead(NodeID(name: self.hub.configuration.name, epoch: words.bootEpoch))
            self.takenOver = TakenOver(successor: successor, since: self.hub.loop.now)
        }
        self.firstWords = nil
        self.outbox?.restore()
        for peer in self.hub.peers.values.sorted(by: { $0.name < $1.name }) { peer.outgoing.connect() }
    }
}
