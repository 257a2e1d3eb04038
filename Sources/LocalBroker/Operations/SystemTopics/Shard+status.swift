import NIOCore

extension Shard {
    /// The maximum number of sessions and filters that are counted in one step.
    static let statusStep = 4096

    /// Counts this shard's sessions on request, in slices. This avoids maintaining counters for every message and
    /// session, and even a million sessions do not block the loop.
    func gatherStatus() -> EventLoopFuture<ShardStatus> {
        var status = ShardStatus()
        var slot = 0
        return self.inSlices {
            // Use a copy, because each access to a captured variable has an exclusivity check.
            var sum = status
            guard let next = self.walkSessions(from: slot, stepsMax: Self.statusStep, { sum.add($0) }) else {
                sum.statistics = self.statistics
                return sum
            }
            (slot, status) = (next, sum)
            return nil
        }
    }
}

extension ShardStatus {
    /// Adds a session to the counts.
    ///
    /// - Returns: how many filters were counted.
    fileprivate mutating func add(_ session: Session) -> Int {
        self.queuedMessages += session.state.queue.waitingCount + session.state.queue.unfinishedCount
        self.queuedBytes += session.state.queue.byteCount
        guard !session.isBridge else { return 0 }
        if session.connection != nil {
            self.clientsConnected += 1
        } else if session.phase == .present {
            self.clientsDisconnected += 1
        }
        let count = session.state.subscriptions.count
        // Most sessions have no shared subscriptions, and reading their filters would cause cache misses.
        let shared = session.state.shares.isEmpty ? 0 : session.state.subscriptions.keys.count { $0.isShared }
        self.sharedSubscriptions += shared
        self.subscriptions += count - shared
        return shared == 0 ? 0 : count
    }
}
