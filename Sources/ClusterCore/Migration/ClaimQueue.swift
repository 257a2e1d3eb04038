import DequeModule
package import NIOCore

/// Limits how many sessions this node fetches from one other node at a time.
///
/// When a node dies, all its clients come at once. If all their claims were sent, the last ones would time out while the old
/// owner works on the first, and their clients would get new sessions. Here they wait before any of their timeouts begins.
///
/// A value without IO or clock.
package struct ClaimQueue<Claim> {
    private struct Owner {
        var running = 0
        /// Oldest first. Some may have been taken out of turn.
        var clients: Deque<String> = []
        /// When a session last came from it, or the first claim began.
        var progressAt: NIODeadline
    }

    private let runningMax: Int
    private let stallMax: TimeAmount
    private var owners: [String: Owner] = [:]
    /// By client. Each has a session at this node, which bounds them.
    private var waiting: [String: (claim: Claim, owner: String)] = [:]
    /// The old owners, by the numbers of the claims.
    private var running: [UInt64: String] = [:]

    /// - Parameter stallMax: if no session comes from a node for so long, the limit is lifted. Otherwise its clients would wait
    ///   for one timeout after the other.
    package init(runningMax: Int = 256, stallMax: TimeAmount) {
        self.runningMax = runningMax
        self.stallMax = stallMax
    }

    package var isEmpty: Bool { self.owners.isEmpty }

    package subscript(clientID: String) -> Claim? { self.waiting[clientID]?.claim }

    /// The client must have no other claim here.
    ///
    /// - Returns: false if the claim need not wait.
    package mutating func holds(_ claim: Claim, of clientID: String, owner name: String) -> Bool {
        guard self.owners[name].map({ $0.running >= self.runningMax || !$0.clients.isEmpty }) == true else {
            return false
        }
        self.owners[name]?.clients.append(clientID)
        self.waiting[clientID] = (claim, name)
        return true
    }

    package mutating func onStarted(_ number: UInt64, owner name: String, now: NIODeadline) {
        self.running[number] = name
        self.owners[name, default: Owner(progressAt: now)].running += 1
    }

    /// A page has arrived for a running claim.
    package mutating func onProgress(_ number: UInt64, now: NIODeadline) {
        if let name = self.running[number] { self.owners[name]?.progressAt = now }
    }

    /// - Returns: the old owner if claims wait for it. Then call `next` until it returns nil.
    package mutating func onFinished(_ number: UInt64, hasSession: Bool, now: NIODeadline) -> String? {
        guard let name = self.running.removeValue(forKey: number) else { return nil }
        self.owners[name]?.running -= 1
        if hasSession { self.owners[name]?.progressAt = now }
        self.forgetIfIdle(name)
        return self.owners[name]?.clients.isEmpty == false ? name : nil
    }

    /// The claim to start now, if there is one.
    package mutating func next(owner name: String, now: NIODeadline) -> Claim? {
        let hasRoom = self.owners[name].map { $0.running < self.runningMax || now - $0.progressAt >= self.stallMax }
        while hasRoom == true, let clientID = self.owners[name]?.clients.popFirst() {
            if self.waiting[clientID]?.owner == name { return self.take(clientID) }
        }
        self.forgetIfIdle(name)
        return nil
    }

    /// Hands out a client's claim before its turn.
    package mutating func take(_ clientID: String) -> Claim? { self.waiting.removeValue(forKey: clientID)?.claim }

    private mutating func forgetIfIdle(_ name: String) {
        if self.owners[name].map({ $0.running == 0 && $0.clients.isEmpty }) == true { self.owners[name] = nil }
    }
}
