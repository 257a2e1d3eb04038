import NIOCore
import Protocol

/// The number and size of the retained messages that were queued ahead of live ones. The session's queue may exceed its
/// limits by these amounts, so that the retained messages displace no live message.
struct RetainedCredit: Sendable {
    var bytes: Int = 0
    var count: Int32 = 0
    /// The credit is used up. The remaining retained messages are sent as the client drains its queue.
    var isExhausted: Bool = false
}

/// Limits the memory and time that a shard spends on queuing retained messages ahead of live ones. One publish can
/// cause this for thousands of sessions, faster than the memory governor reacts.
struct RetainedQueueBudget {
    private static let bytesPerSecond: Int = 64 * 1024 * 1024
    /// The work for one message or lookup, expressed in bytes.
    static let stepBytes: Int = 256
    /// A lookup also costs a byte for each of the session's remaining filters, up to this limit. A session with very
    /// many filters therefore uses up the budget before it stalls the loop.
    static let filterBytesMax: Int = 4_096

    private var remaining: Int = 0
    private var renewal: NIODeadline = .distantPast

    mutating func isAvailable(at now: NIODeadline) -> Bool {
        if now >= self.renewal {
            self.renewal = now + .seconds(1)
            self.remaining = Self.bytesPerSecond
        }
        return self.remaining > 0
    }

    mutating func spend(_ bytes: Int) {
        self.remaining -= bytes
    }
}

extension Shard {
    /// Moves a session's remaining retained messages into its queue, because a live message is about to be queued. The
    /// queue preserves their order across reconnects, restarts and migration.
    func queueRetained(for session: Session) {
        guard !session.state.retained.isEmpty, !session.state.retainedCredit.isExhausted,
            self.limits.memoryLevel == 0, session.cutover?.isCaptured != true, !session.isBridge,
            session.phase != .departing || session.state.expirySeconds > 0
        else { return }
        var messages: SessionQueue = SessionQueue()
        while let replay = session.state.retained.first, self.limits.retainedQueueBudget.isAvailable(at: self.now) {
            let chunk: RetainedChunk<RetainedCursor> = self.nextChunk(of: replay)
            let bytes: Int = chunk.entries.reduce(0) { $0 + $1.recordCount }
            let filterWork = min(session.state.retained.count, RetainedQueueBudget.filterBytesMax)
            self.limits.retainedQueueBudget.spend(chunk.work(limit: self.retainedChunkCount) + filterWork)
            guard self.takeCredit(count: chunk.entries.count, bytes: bytes, for: session) else { break }
            self.forEachMessage(in: chunk, of: replay, for: session) { message, qos in
                let options = SendOptions(qos: qos, retain: true, subscriptionIdentifier: replay.subscriptionIdentifier)
                messages.append(message, options)
            }
            self.advanceReplay(of: session, to: chunk.next)
        }
        guard !messages.isEmpty else { return }
        self.tails.appendAndStore(messages, to: session)
        if let connection = session.connection {
            connection.retained.closeGateBehindQueue(of: session)
            if !connection.isDirty { self.markDirty(connection) }
        } else if session.phase == .present {
            self.tails.shrinkQueue(of: session)
        }
    }

    /// Adds a chunk to the session's credit, if it fits. The credit does not survive a restart or migration, so it is
    /// capped at half of each queue limit to leave room for live messages.
    private func takeCredit(count: Int, bytes: Int, for session: Session) -> Bool {
        let totalCount: Int = Int(session.state.retainedCredit.count) + count
        let totalBytes: Int = session.state.retainedCredit.bytes + bytes
        guard totalCount <= self.configuration.maximumQueuedMessages / 2,
            totalBytes <= self.limits.queuedBytesMax / 2
        else {
            session.state.retainedCredit.isExhausted = true
            return false
        }
        session.state.retainedCredit = RetainedCredit(bytes: totalBytes, count: Int32(clamping: totalCount))
        return true
    }
}
