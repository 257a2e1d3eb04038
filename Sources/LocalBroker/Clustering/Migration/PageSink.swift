import NIOCore
import Protocol

/// Receives the pages of a claimed session's queue, and reports in order when each is stored and replicated.
///
/// Owned by the event loop of the claiming shard. `Session.occasional.sink` holds the sink until the transfer is dropped or the
/// claim has its reply.
final class PageSink {
    private enum Target {
        /// The queue becomes that of a new session, or replaces the short queue of a provisional one.
        case staged(StagedQueue)
        case merged(PagedMerge)
    }

    private static let syncBytesMax: Int = 8 << 20

    private let shard: Shard
    private let session: Session
    private let target: Target
    private let shares: [UInt16: UInt16]
    /// The limit on the total size of the pages. It ends a migration that cannot catch up with the publishers.
    private let bytesMax: Int
    /// How many bytes are stored before the source may next delete messages; nil if the source deletes none.
    private let syncBytes: Int?
    private var bytes: Int = 0
    private var syncedBytes: Int = 0
    /// The source may delete its messages up to this number.
    private var safeThrough: UInt64 = 0
    private var pendingResponses: [(UInt64?) -> Void] = []
    private var respondedCount: Int = 0
    private var isDropped: Bool = false

    init(_ head: QueueHead, for session: Session, claim: SessionClaim, shard: Shard) {
        let hasStorage: Bool = shard.shared.storage != nil
        let mayRelease: Bool
        if claim.isNew || MergePreparation(shard: shard).mayReplaceQueue(of: session, with: head.state) {
            self.target = .staged(StagedQueue(head, for: session, claim: claim, shard: shard))
            mayRelease = claim.isNew && hasStorage && head.state.expirySeconds > 0
        } else {
            self.target = .merged(
                PagedMerge(head.state, queuedBytes: head.queuedBytes, into: session, claim: claim, shard: shard)
            )
            mayRelease = session.state.storedNumber != 0 && session.state.expirySeconds > 0
        }
        self.shard = shard
        self.session = session
        self.shares = head.shares
        let extra: Int = BridgeQueue(session, shard: shard)?.extraImageBytes ?? 0
        let imageBytes: Int = SessionImage.bytesMax(shard.configuration) + extra
        self.bytesMax = max(imageBytes, hasStorage ? 2 * head.queuedBytes : 0)
        self.syncBytes = head.releases && mayRelease ? min(Self.syncBytesMax, head.queuedBytes / 8) : nil
    }

    /// Whether the pages go directly into the session's own queue.
    var isMerging: Bool {
        if case .merged = self.target { return true }
        return false
    }

    /// - Parameter done: called once, with the number up to which the source may delete messages, or nil on failure.
    func add(_ encoded: ByteBuffer, through: UInt64, shift: Int64, done: @escaping (UInt64?) -> Void) {
        self.pendingResponses.append(done)
        guard !self.isDropped, self.session.acceptsPages,
            let page = SessionImage.decodeMessages(encoded, shift: shift, shares: self.shares),
            self.bytes + page.byteCount <= self.bytesMax
        else { return self.drop() }
        self.bytes += page.byteCount
        let count: Int = self.respondedCount + self.pendingResponses.count
        switch self.target {
        case .staged(let queue):
            queue.append(page)
            self.onAppended(count: count, through: through)
        case .merged(let merge):
            merge.add(page) { isMerged in
                if isMerged { self.onAppended(count: count, through: through) } else { self.drop() }
            }
        }
    }

    /// Ends an interrupted transfer. Messages that were already merged are kept. A staged queue is kept only if the
    /// source may have deleted some of its messages.
    func drop() {
        for done in exchange(&self.pendingResponses, with: []) { done(nil) }
        guard !self.isDropped else { return }
        self.isDropped = true
        switch self.target {
        case .staged(let queue):
            guard self.safeThrough == 0 else { return }
            queue.discard()
        case .merged(let merge): merge.cancel()
        }
        self.session.occasional.sink = nil
    }

    /// Combines the pages with the reply to the claim, whose first state has the remainder of the queue.
    ///
    /// - Parameter body: applies the combined reply. It also gets the deliveries that are known to be in the tail.
    func finish(_ reply: ClaimReply, _ body: @escaping (ClaimReply, NumberRuns) -> Void) {
        var reply: ClaimReply = reply
        if reply.states.isEmpty { self.drop() }
        guard self.session.occasional.sink === self else { return body(reply, NumberRuns()) }
        switch self.target {
        case .staged(let queue):
            // Read the whole tail first, because a provisional session's queue can be replaced only in memory. A new
            // session has no tail to read.
            self.shard.tails.readAll(of: self.session) {
                if self.isDropped {
                    reply.states.insert(queue.keep(), at: 0)
                    if reply.refusal == nil { reply.refusal = .serverUnavailable }
                } else {
                    reply.states[0] = queue.complete(reply.states[0])
                }
                // Nothing may be acknowledged for the session until its row is written too. Holding the journal also
                // puts the deletion of the staged will in one submission with the will that replaces it.
                if self.shard.shared.storage != nil { self.shard.pending.arriving.insert(self.session.slot) }
                self.session.occasional.sink = nil
                body(reply, queue.identities ?? NumberRuns())
            }
        case .merged(let merge):
            let remainder: SessionQueue = exchange(&reply.states[0].queue, with: SessionQueue())
            merge.add(remainder, isLast: true) { _ in
                body(reply, reply.states.count > 1 ? merge.known : NumberRuns())
                self.session.occasional.sink = nil
                if self.session.state.occasional.carriedIdentifiers.count > 0 { self.session.connection?.pump() }
            }
        }
    }

    /// - Parameter count: how many pages have been appended.
    private func onAppended(count: Int, through: UInt64) {
        guard self.shard.shared.storage != nil else { return self.respond(count: count) }
        self.shard.journal.whenStored { self.respond(count: count) }
        guard let syncBytes = self.syncBytes, self.bytes - self.syncedBytes > syncBytes else { return }
        self.syncedBytes = self.bytes
        if case .staged(let queue) = self.target { queue.storeAsSession() }
        self.shard.whenDurable { self.safeThrough = max(self.safeThrough, through) }
    }

    /// Responds to the first `count` pages, in order. After a failed write, a later page can be reported as stored
    /// before the earlier pages, which are then stored too.
    private func respond(count: Int) {
        while self.respondedCount < count, !self.pendingResponses.isEmpty {
            self.respondedCount += 1
            let done: (UInt64?) -> Void = self.pendingResponses.removeFirst()
            done(self.safeThrough)
        }
    }
}

@available(*, unavailable)
extension PageSink: Sendable {}

extension Session {
    /// Whether the session awaits the reply to a claim, and no request to discard the session is waiting.
    var acceptsPages: Bool {
        let isClaiming: Bool = self.phase == .arriving || self.phase == .present && self.lifecycle.isMerging
        return isClaiming && !self.occasional.heldShardTransfers.contains { $0.discards }
    }
}
