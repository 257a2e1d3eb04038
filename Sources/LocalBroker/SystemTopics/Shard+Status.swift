import NIOCore

extension Shard {
    /// How many sessions and filters are counted at a time, if the time suffices.
    static let statusStep = 4096

    /// Counts this shard's sessions. They are walked through on request, a part at a time, so that messages and
    /// sessions need no counters and a million sessions do not block the loop.
    func gatherStatus() -> EventLoopFuture<ShardStatus> {
        var status = ShardStatus()
        var slot = 0
        return self.inSlices {
            guard self.count(from: &slot, into: &status) else { return nil }
            status.statistics = self.statistics
            return status
        }
    }

    /// - Returns: whether the last slot is counted.
    private func count(from slot: inout Int, into status: inout ShardStatus) -> Bool {
        let slots = self.delivery.slots
        var slice = LoopSlice(stepsMax: Self.statusStep)
        while slot < slots.count {
            let filters = slots[slot].map { status.add($0) } ?? 0
            slot += 1
            guard slice.step(1 + filters) else { break }
        }
        return slot >= slots.count
    }
}

extension ShardStatus {
    /// Adds a session to the counts.
    ///
    /// - Returns: how many filters were counted.
    fileprivate mutating func add(_ session: Session) -> Int {
        if session.connection != nil {
            self.clientsConnected += 1
        } else if session.phase == .present {
            self.clientsDisconnected += 1
        }
        self.queuedMessages += session.state.log.waitingCount + session.state.log.unfinishedCount
        self.queuedBytes += session.state.log.byteCount
        let count = session.state.subscriptions.count
        // Most sessions have none, and the filters themselves are all over the memory.
        let shared = session.state.shares.isEmpty ? 0 : session.state.subscriptions.keys.count { $0.isShared }
        self.sharedSubscriptions += shared
        self.subscriptions += count - shared
        return shared == 0 ? 0 : count
    }
}
