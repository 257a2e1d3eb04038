/// What holds between two events of a shard's loop. The simulator checks it.
extension Session {
    var violatedInvariant: String? {
        let isBusy: Bool = !self.lifecycle.isSettled || self.jobsInTransit != nil || self.connection?.isEnding == true
        if !isBusy, !self.occasional.heldShardTransfers.isEmpty { return "a request waits for an idle session" }
        if self.state.unconfirmed.count > self.state.received.count { return "an unconfirmed message has no receipt" }
        guard self.phase == .present else {
            return self.connection == nil ? nil : "only a present session is connected"
        }
        if self.cutover != nil { return "a present session is migrating" }
        if self.state.queue.tail.count > 0, self.state.storedNumber == 0 { return "only a stored session has a tail" }
        if self.lifecycle.isUnstored, self.state.storedNumber != 0 {
            return "a stored session lacks its migrated state"
        }
        guard let connection else {
            let expires: Bool = self.state.expirySeconds != .max
            return expires && self.timers.endDue == .distantFuture ? "an offline session has no time to expire" : nil
        }
        if connection.session !== self { return "a session's connection has another session" }
        return self.delayedWill != nil || self.disconnectedAt != 0 ? "a connected session counts as offline" : nil
    }
}
