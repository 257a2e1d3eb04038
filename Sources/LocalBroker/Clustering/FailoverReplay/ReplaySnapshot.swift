import Protocol

/// The messages that all nodes have accepted since an interruption, in order of time and indexed by topic. A node has
/// one snapshot, which all returning clients share. A value without I/O or clock.
///
/// ```text
/// own ReplayBuffer ---+                         +-> ReplayCursor -> client
///                     +-> segment, segment, ... +-> ReplayCursor -> client
/// peers' buffers -----+                         +-> ReplayCursor -> client
/// ```
///
/// **Building.** Each SUBSCRIBE needs the messages up to the moment at which all nodes knew its routes, so the snapshot
/// keeps growing while clients return. New messages form an immutable `ReplaySegment`, and small segments are joined so
/// that there are few to search. `ReplayDispatcher` does this, and the searches, outside the event loops.
///
/// **Reading.** `ReplaySelection` looks up a SUBSCRIBE's filters in each segment. The result is a `ReplayCursor`: one
/// bit for each message of the segments that have a match. The connection reads the cursor as fast as the client
/// accepts messages, taking turns with the other connections (`ReplayTurns`). Subscription options, permissions and
/// expiry are checked as each message is sent, so a client that unsubscribes or loses a permission gets no more.
/// `ReplaySubscriptions` decides which subscription gets a message that several match.
///
/// **Live messages** wait in `ReplayProgress` until the connection's replays have ended, and those that were also
/// replayed are then dropped. A QoS 1 or 2 message for a persistent session cannot wait there, because it must be
/// stored. The rest of the replay is then copied into the session's queue ahead of it.
///
/// **Limits.** Segments, cursors, copies and waiting live messages share one `ReplayBudget`. The snapshot drops its
/// oldest segments to stay within half of it. A cursor keeps its unread segments alive, so a client that does not read
/// loses its cursor when the budget is nearly used up. If a live message has no room to wait, the replay ends early
/// and the live messages are delivered. A replay is never preferred to a live message.
///
/// A cursor belongs to a connection, not to its session, and ends with it. A connection ends before its session is
/// taken over or migrates, so migration, replication and storage see only ordinary queued messages.
package struct ReplaySnapshot: Sendable {
    /// Messages of one node that the snapshot does not have yet.
    package struct Addition: Sendable {
        var source: UInt16
        var buffer: ReplayBuffer
        var shift: Int64

        /// - Parameters:
        ///   - source: a number for the node, which the caller chooses.
        ///   - shift: converts that node's times to this node's clock.
        package init(_ buffer: ReplayBuffer, source: UInt16, shift: Int64) {
            (self.buffer, self.source, self.shift) = (buffer, source, shift)
        }
    }

    /// The time from which the snapshot has messages, on this node's clock.
    package let since: UInt64
    private let budget: ReplayBudget
    private(set) var segments: [ReplaySegment] = []
    /// For each source, the time up to which messages may be missing for lack of space.
    private var evictedThrough: [UInt16: UInt64] = [:]

    package init(since: UInt64, budget: ReplayBudget) {
        (self.since, self.budget) = (since, budget)
    }

    /// Merges the additions by time, and appends them.
    package mutating func append(_ additions: [Addition]) {
        var order: [(time: UInt64, addition: Int, place: ReplayBuffer.Place)] = []
        for (index, addition) in additions.enumerated() {
            let evicted = addition.buffer.evictedThrough
            self.noteEvicted(from: addition.source, through: evicted == 0 ? 0 : evicted.shifted(by: addition.shift))
            addition.buffer.forEachEntry(since: self.since.shifted(by: 0 &- addition.shift)) { entry in
                order.append((entry.time.shifted(by: addition.shift), index, entry.place))
            }
        }
        // The sort is stable, so the messages of each publisher stay in order.
        order.sort { $0.time < $1.time }
        var builder = ReplaySegment.Builder()
        for (time, index, place) in order {
            let addition = additions[index]
            addition.buffer.withEntry(at: place) { entry in
                guard var message = MessageRecord.read(entry.record) else { return }
                if message.expiry != 0 { message.expiry = max(1, message.expiry.shifted(by: addition.shift)) }
                if !builder.hasRoom(for: entry.record.count) {
                    self.append(segment: exchange(&builder, with: ReplaySegment.Builder()))
                }
                builder.append(message, time: time, publisher: entry.publisher, source: addition.source)
            }
        }
        if builder.count > 0 { self.append(segment: builder) }
    }

    /// Selects a client's messages.
    ///
    /// - Parameter starts: for each source, the time at which the client's replay begins.
    package func grant(
        for query: ReplayQuery,
        ticket: ReplayTicket,
        starts: [UInt16: UInt64]
    ) -> FailoverReplay.Grant {
        var selection = ReplaySelection(query, starts: starts, delivered: ticket.delivered)
        for segment in self.segments { selection.add(segment) }
        let cursor = selection.finish(within: self.budget)
        let hasGap = starts.contains { source, start in self.evictedThrough[source].map { $0 >= start } ?? false }
        return FailoverReplay.Grant(cursor: cursor, isComplete: cursor != nil && !hasGap)
    }

    private mutating func append(segment builder: ReplaySegment.Builder) {
        var builder = builder
        // Joining only segments of similar length means that each message is sorted a logarithmic number of times.
        while let last = self.segments.last, last.items.count <= 2 * builder.count, let joined = builder.following(last)
        {
            builder = joined
            self.segments.removeLast()
        }
        self.segments.append(ReplaySegment(builder, budget: self.budget))
        var excess = self.segments.reduce(0) { $0 + $1.byteCount } - self.budget.limit / 2
        while excess > 0, self.segments.count > 1 {
            let oldest = self.segments.removeFirst()
            excess -= oldest.byteCount
            for item in oldest.items { self.noteEvicted(from: item.source, through: item.time) }
        }
    }

    private mutating func noteEvicted(from source: UInt16, through time: UInt64) {
        if time > self.evictedThrough[source] ?? 0 { self.evictedThrough[source] = time }
    }
}
