import DequeModule
package import NIOCore

/// Limits how many sessions this node fetches from one other node at a time.
///
/// When a node dies, all its clients reconnect at once. If all their claims were sent, the last ones would time out
/// while the source works on the first, and those clients would get new sessions. Claims wait here before any of their
/// timeouts begins. A waiting claim is started at once if a peer claims or offers the same session.
///
/// A value without I/O or clock.
package struct ClaimQueue<Claim> {
    private struct Source {
        var running = 0
        /// The clients whose claims wait for this source, oldest first. `take` may already have removed some of them
        /// from `waiting`.
        var clients: Deque<String> = []
        /// When a session or page last arrived from this source, or the first claim began.
        var progressAt: NIODeadline
    }

    private let runningMax: Int
    private let stallMax: TimeAmount
    private var sources: [String: Source] = [:]
    /// The waiting claims, by client. Each of these clients has a session on this node, which limits their number.
    private var waiting: [String: (claim: Claim, source: String)] = [:]
    /// The source of each running claim, by claim number.
    private var running: [UInt64: String] = [:]

    /// - Parameter stallMax: the limit is lifted if no session arrives from a node for this long. Its clients would
    ///   otherwise wait for one timeout after another.
    package init(runningMax: Int = 256, stallMax: TimeAmount) {
        self.runningMax = runningMax
        self.stallMax = stallMax
    }

    package var isEmpty: Bool { self.sources.isEmpty }

    package subscript(clientID: String) -> Claim? { self.waiting[clientID]?.claim }

    /// Queues a claim if its source is busy. The client must have no other claim here.
    ///
    /// - Returns: false if the claim need not wait.
    package mutating func holds(_ claim: Claim, of clientID: String, source name: String) -> Bool {
        guard self.sources[name].map({ $0.running >= self.runningMax || !$0.clients.isEmpty }) == true else {
            return false
        }
        self.sources[name]?.clients.append(clientID)
        self.waiting[clientID] = (claim, name)
        return true
    }

    package mutating func onStarted(_ number: UInt64, source name: String, now: NIODeadline) {
        self.running[number] = name
        self.sources[name, default: Source(progressAt: now)].running += 1
    }

    /// A page has arrived for a running claim.
    package mutating func onProgress(_ number: UInt64, now: NIODeadline) {
        if let name = self.running[number] { self.sources[name]?.progressAt = now }
    }

    /// - Returns: the source, if claims are waiting for it. Then call `next` until it returns nil.
    package mutating func onFinished(_ number: UInt64, hasSession: Bool, now: NIODeadline) -> String? {
        guard let name = self.running.removeValue(forKey: number) else { return nil }
        self.sources[name]?.running -= 1
        if hasSession { self.sources[name]?.progressAt = now }
        self.forgetIfIdle(name)
        return self.sources[name]?.clients.isEmpty == false ? name : nil
    }

    /// The claim to start now, if there is one.
    package mutating func next(source name: String, now: NIODeadline) -> Claim? {
        let hasRoom = self.sources[name].map { $0.running < self.runningMax || now - $0.progressAt >= self.stallMax }
        while hasRoom == true, let clientID = self.sources[name]?.clients.popFirst() {
            if self.waiting[clientID]?.source == name { return self.take(clientID) }
        }
        self.forgetIfIdle(name)
        return nil
    }

    /// Removes a client's claim so that it can start before its turn.
    package mutating func take(_ clientID: String) -> Claim? { self.waiting.removeValue(forKey: clientID)?.claim }

    private mutating func forgetIfIdle(_ name: String) {
        if self.sources[name].map({ $0.running == 0 && $0.clients.isEmpty }) == true { self.sources[name] = nil }
    }
}
