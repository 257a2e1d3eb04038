package import NIOCore

/// Collects the claims of clients that connect concurrently, so that they share one round trip to each peer.
///
/// A round trip costs far more CPU time than the claims in it, and every peer takes part, so batch sizes and delays
/// grow with the cluster. Clients that connect one after another are not delayed.
///
/// A *round* is open while more than half of the peers have not responded to the latest claim. A new claim starts at
/// once unless a round is open, other claims are waiting, or a batch of several has just been sent. Waiting claims are
/// sent, and their timeouts begin, at the first of these limits:
///
/// | limit | no open round | open round |
/// |---|---|---|
/// | Number of claims | 4 per peer, from 8 to 64 | 512 |
/// | Time since the last claim was added | 1 ms per peer, at most 30 ms | none |
/// | Time since the first claim was added | 7 ms per peer, at most 120 ms | 7 ms per peer, at most 200 ms |
///
/// A waiting claim also starts if a peer claims the same session.
package struct ClaimPacer<Claim> {
    /// The state of the cluster at the time of a decision.
    package struct Load: Sendable {
        let peers: Int
        let awaited: Int

        /// - Parameter awaited: the number of peers that have not responded to the latest claim.
        package init(peers: Int, awaited: Int) {
            self.peers = peers
            self.awaited = awaited
        }

        /// Whether more than half of the peers have not responded. A minority of unresponsive peers must not slow down
        /// all clients.
        var isRoundOpen: Bool { self.awaited * 2 > self.peers }
        /// The number of claims that fills a batch. It is larger in an open round, because peers that are still busy
        /// with the last batch would not respond to another one sooner.
        var batchSize: Int { self.isRoundOpen ? 512 : min(64, max(8, 4 * self.peers)) }
        var delayMax: TimeAmount { self.isRoundOpen ? self.burstDuration : min(self.burstDuration, .milliseconds(120)) }
        var burstDuration: TimeAmount { .milliseconds(Int64(min(200, 7 * self.peers))) }
        /// A pause of this length ends a batch, because further clients may be waiting until the clients in the batch
        /// have connected.
        var pause: TimeAmount { .milliseconds(Int64(min(30, max(1, self.peers)))) }
    }

    private var waiting: [(clientID: String, claim: Claim)] = []
    private var clients: Set<String> = []
    private var firstArrival: NIODeadline = .distantPast
    private var lastArrival: NIODeadline = .distantPast
    /// The time until which more claims are expected, because the last batch had several.
    private var burstEnd: NIODeadline = .distantPast

    package init() {}

    package var isEmpty: Bool { self.waiting.isEmpty }

    /// Returns false if the claim should start at once. The client must have no other claim waiting.
    package mutating func holds(_ claim: Claim, of clientID: String, load: Load, now: NIODeadline) -> Bool {
        if self.waiting.isEmpty {
            guard load.isRoundOpen || now < self.burstEnd else { return false }
            self.firstArrival = now
        }
        self.lastArrival = now
        self.waiting.append((clientID, claim))
        self.clients.insert(clientID)
        return true
    }

    /// Removes a client's claim before its batch is due.
    package mutating func take(_ clientID: String) -> Claim? {
        guard !self.waiting.isEmpty, self.clients.remove(clientID) != nil,
            let index = self.waiting.firstIndex(where: { $0.clientID == clientID })
        else { return nil }
        return self.waiting.remove(at: index).claim
    }

    /// When to call `takeDue`; nil if no claim is waiting.
    package func nextDeadline(load: Load, now: NIODeadline) -> NIODeadline? {
        guard !self.waiting.isEmpty else { return nil }
        guard self.waiting.count < load.batchSize else { return now }
        return min(self.firstArrival + load.delayMax, (load.isRoundOpen ? now : self.lastArrival) + load.pause)
    }

    package func isDue(load: Load, now: NIODeadline) -> Bool {
        self.nextDeadline(load: load, now: now).map { $0 <= now } ?? false
    }

    /// The claims to start now, in order of arrival.
    package mutating func takeDue(load: Load, now: NIODeadline) -> [Claim] {
        guard self.isDue(load: load, now: now) else { return [] }
        let due: [Claim] = self.waiting.map { $0.claim }
        self.waiting.removeAll(keepingCapacity: true)
        self.clients.removeAll(keepingCapacity: true)
        self.burstEnd = due.count > 1 ? now + load.burstDuration : .distantPast
        return due
    }

    package func violatedInvariant(load: Load, now: NIODeadline) -> String? {
        if self.waiting.count != self.clients.count { return "a client has two claims waiting for a batch" }
        guard self.isDue(load: load, now: now) else { return nil }
        var copy: Self = self
        _ = copy.takeDue(load: load, now: now)
        return copy.isDue(load: load, now: now) ? "a batch of claims is still due after takeDue" : nil
    }
}
