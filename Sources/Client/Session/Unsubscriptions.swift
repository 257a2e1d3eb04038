import Protocol

/// The topic filters to remove from the server, and the callers that wait for their removal.
struct Unsubscriptions {
    /// The outcome for a caller, once none of its filters is pending.
    struct Completion {
        var caller: Int
        /// The first failure among the caller's filters.
        var error: MQTTError?
    }

    private struct Removal {
        var filter: String
        /// Nil if nobody waits for the result.
        var caller: Int?
    }

    private var unsent: [Removal] = []
    /// The contents of the unacknowledged UNSUBSCRIBE packets, by packet identifier.
    private var inFlight: [UInt16: [Removal]] = [:]
    private var callers: [Int: (pendingCount: Int, error: MQTTError?)] = [:]
    private var completions: [Completion] = []

    mutating func add(_ filters: [String], for caller: Int? = nil) {
        self.unsent += filters.map { Removal(filter: $0, caller: caller) }
        if let caller { self.callers[caller] = (filters.count, nil) }
    }

    /// The caller no longer waits. Its filters are still sent, but not retransmitted.
    mutating func forget(caller: Int) {
        self.callers[caller] = nil
    }

    /// Withdraws the unsent filters that have a reader again.
    mutating func withdraw(where hasReader: (String) -> Bool) {
        for removal in self.unsent where hasReader(removal.filter) { self.finish(removal, .inUse(removal.filter)) }
        self.unsent.removeAll { hasReader($0.filter) }
    }

    /// The next UNSUBSCRIBE, with at most `countMax` filters.
    mutating func nextRequest(packetID: UInt16, countMax: Int) -> Unsubscribe? {
        guard !self.unsent.isEmpty else { return nil }
        let removals = Array(self.unsent.prefix(countMax))
        self.unsent.removeFirst(removals.count)
        self.inFlight[packetID] = removals
        return Unsubscribe(packetID: packetID, filters: removals.map(\.filter))
    }

    mutating func onUnsubAck(_ unsubAck: UnsubAck) {
        for (index, removal) in (self.inFlight.removeValue(forKey: unsubAck.packetID) ?? []).enumerated() {
            // MQTT 3 has no reason codes. In MQTT 5, a filter without one counts as refused.
            let missing: ReasonCode = unsubAck.reasons.isEmpty ? .success : .unspecifiedError
            let reason = index < unsubAck.reasons.count ? unsubAck.reasons[index] : missing
            let text = unsubAck.properties.reasonString
            self.finish(removal, reason.isError ? .refused("to unsubscribe from \(removal.filter)", reason, text) : nil)
        }
    }

    /// Queues the unacknowledged filters again, or completes all filters if the server has no session.
    mutating func onConnected(hasSession: Bool) {
        // Some servers refuse a request by closing the connection. Retransmitting only while a caller waits lets the
        // application end that cycle.
        let awaited = self.inFlight.sorted { $0.key < $1.key }.flatMap(\.value).filter { removal in
            removal.caller.map { self.callers[$0] != nil } ?? false
        }
        self.inFlight = [:]
        self.unsent.insert(contentsOf: awaited, at: 0)
        guard !hasSession else { return }
        for removal in self.unsent { self.finish(removal, nil) }
        self.unsent = []
    }

    mutating func takeCompletions() -> [Completion] { exchange(&self.completions, with: []) }

    private mutating func finish(_ removal: Removal, _ error: MQTTError?) {
        guard let caller = removal.caller, let progress = self.callers.removeValue(forKey: caller) else { return }
        if progress.pendingCount > 1 {
            self.callers[caller] = (progress.pendingCount - 1, progress.error ?? error)
        } else {
            self.completions.append(Completion(caller: caller, error: progress.error ?? error))
        }
    }
}
