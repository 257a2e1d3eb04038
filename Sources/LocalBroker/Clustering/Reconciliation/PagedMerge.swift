import NIOCore

/// Merges the queue of another copy into a session one page at a time, while its client may be connected. `QueueMerge`
/// selects the messages.
///
/// The other copy's subscriptions and `SessionHome`s are added only when its state arrives. If the homes were added
/// earlier, a retry after an interruption would regard the missing messages as superseded.
///
/// Owned by the shard's event loop.
final class PagedMerge {
    private struct Page {
        let messages: SessionQueue
        let isLast: Bool
        let done: (_ isMerged: Bool) -> Void
    }

    /// How long a page waits for the scan of a deep tail. The ledger removes the duplicates that the scan did not
    /// reach.
    private static let scanTimeMax: TimeAmount = .seconds(1)

    private let shard: Shard
    private let session: Session
    private let scan: TailScan?
    private let isFromSoleLostPeer: Bool
    private var merge: QueueMerge
    /// The pages to merge. The first one is waiting for the scan.
    private var pages: [Page] = []
    /// Messages that must not be sent until all packet identifiers in flight at the other copy have been released.
    private var withheld: SessionQueue = SessionQueue()

    init(_ head: SessionState, queuedBytes: Int, into session: Session, claim: SessionClaim, shard: Shard) {
        var other: SessionState = head
        let obsolete: [FilterKey] = other.supersede(by: claim.lineage, settled: claim.filters)
        for filter in claim.filters.union(obsolete) { other.subscriptions[filter] = nil }
        shard.reconciler.histories.willMerge(other, into: session)
        let mayShrink: Bool =
            BridgeQueue(session, shard: shard)?.mayHaveShrunk(to: queuedBytes)
            ?? (shard.configuration.queueFullPolicy == .dropOldest || shard.limits.queuesAtMostOnce)
        self.shard = shard
        self.session = session
        self.isFromSoleLostPeer = shard.wills.isAdoptedBySoleLostPeer(other)
        self.merge = QueueMerge(
            of: other,
            into: session.state,
            extent: .pages(mayHaveShrunk: mayShrink),
            isBridge: session.isBridge
        )
        // Merged messages get new packet identifiers, so a merged message without an identity could be mistaken for a
        // message in a later page.
        let comparable: UInt64 = other.provisional == nil ? 0 : session.state.queue.lastMessage
        let isScanned: Bool = session.state.hasLedger && session.state.storedNumber != 0
        self.scan = isScanned ? TailScan(session, shard: shard, unidentifiedThrough: comparable) : nil
        session.state.addHeldIdentifiers(of: other)
        // A restored copy of a bridge's session does not know which of its messages are in flight.
        if session.isBridge, other.ledger?.isRestored == true, session.connection != nil {
            session.state.ledger?.releasesFirst = true
        }
        if other.provisional == nil, other.expirySeconds > 0 {
            session.state.occasional.mergeEpoch = shard.shared.makeEpoch()
        }
        self.addHistory()
    }

    /// The deliveries that were found in the session's tail or added to its queue.
    var known: NumberRuns {
        var known: NumberRuns = self.merge.added
        if let scan = self.scan { known.formUnion(scan.found) }
        return known
    }

    /// - Parameter done: called in order, possibly at once. It gets false if the session has ended.
    func add(_ messages: SessionQueue, isLast: Bool = false, done: @escaping (_ isMerged: Bool) -> Void) {
        self.pages.append(Page(messages: messages, isLast: isLast, done: done))
        if self.pages.count == 1 { self.scanAndMerge() }
    }

    /// Discards the pages that have not been merged, without calling back.
    func cancel() {
        self.pages = []
    }

    /// Continues the scan of the tail before merging each page, because new messages keep reaching both copies.
    private func scanAndMerge() {
        guard let scan = self.scan else { return self.mergeFirst() }
        scan.run(until: self.shard.now + Self.scanTimeMax) { self.mergeFirst() }
    }

    private func mergeFirst() {
        guard !self.pages.isEmpty else { return }
        let page: Page = self.pages.removeFirst()
        let exists: Bool = self.session.phase != .departing
        if exists { self.append(page) }
        page.done(exists)
        if !self.pages.isEmpty { self.scanAndMerge() }
    }

    private func append(_ page: Page) {
        let session: Session = self.session
        let tail: NumberRuns = self.scan?.found ?? NumberRuns()
        let missing: SessionQueue = self.merge.filter(page.messages, into: &session.state, tail: tail)
        self.withheld.appendWaiting(of: missing)
        if page.messages.inFlight > 0 { self.addHistory() }
        guard page.isLast || page.messages.waitingCount > 0 else { return }
        session.connection?.sendOwedReleases()
        let messages: SessionQueue = exchange(&self.withheld, with: SessionQueue())
        let hadTail: Bool = session.state.queue.tail.count > 0
        let previous: UInt64 = session.state.queue.lastMessage
        let current: SessionQueue = self.shard.wills.filterMerged(messages, isFromSoleLostPeer: self.isFromSoleLostPeer)
        self.shard.retainedCatchUp.onMerged(current, into: session)
        self.shard.tails.appendAndStore(current, to: session)
        self.scan?.skipAppended(after: previous)
        // The other copy may be from a time when the client had more permissions.
        session.connection?.beginCheckingMessages()
        session.connection?.pump()
        if !hadTail { self.shard.tails.shrinkQueue(of: session) }
        if session.connection != nil { self.shard.tails.read(of: session) }
    }

    private func addHistory() {
        guard self.session.state.hasLedger else { return }
        self.merge.addHistory(to: &self.session.state)
        if self.session.state.storedNumber != 0 { self.shard.reconciler.histories.update(self.session) }
    }
}

@available(*, unavailable)
extension PagedMerge: Sendable {}
