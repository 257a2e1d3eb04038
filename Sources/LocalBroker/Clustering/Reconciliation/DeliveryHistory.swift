import Protocol

/// The deliveries that a client has acknowledged, and the progress of storing them.
///
/// An acknowledgement stays true at every node, so histories merge by union, and forgetting any part of a history can
/// only cause duplicates. In storage, a history is the union of its `DeliveryHistoryRow`s. New deliveries go into the
/// last row, the *open* one. The earlier rows are *closed*, and change only when all rows are rewritten.
struct DeliveryHistory: Sendable {
    private static let rowRunsMax: Int = 64
    /// The open row is written with every batch, so it is closed while it is still small.
    private static let openRunsMax: Int = 16

    private(set) var all: NumberRuns
    /// The deliveries that are in no closed row. Empty while `needsRewrite` is set.
    private var open: NumberRuns = NumberRuns()
    private var closedRows: Int = 0
    private var closedRuns: Int = 0
    /// No stored row has this index or a higher one.
    private var rowCount: Int = 0
    private var needsRewrite: Bool = true
    private(set) var hasChanges: Bool = true
    /// The last sweep found the cluster healthy and the session without a ledger.
    var wasIdle: Bool = false

    init(_ all: NumberRuns = NumberRuns()) {
        self.all = all
    }

    init(restoring rows: [DeliveryHistoryRow]) {
        self.all = NumberRuns()
        for row in rows.sorted(by: { $0.index < $1.index }) {
            self.all.insert(contentsOf: row.runs)
            self.closedRuns += row.runs.runCount
            self.closedRows = row.index + 1
        }
        self.rowCount = self.closedRows
        self.needsRewrite = false
        self.hasChanges = false
    }

    var isStored: Bool { self.rowCount > 0 }

    /// An upper estimate of the disk space that the result of `takeChanges` adds.
    var changedBytes: Int { 256 + 80 * (self.needsRewrite ? self.all.runCount : self.open.runCount) }

    mutating func insert(_ id: MessageID) {
        guard !self.needsRewrite else { return self.all.insert(id) }
        guard !self.all.contains(id) else { return }
        self.all.insert(id)
        self.open.insert(id)
        self.hasChanges = true
        // Changes accumulate while the cluster is healthy or the disk is full.
        if self.open.runCount > Self.rowRunsMax + self.all.runCount / 2 { self.requireRewrite() }
    }

    mutating func formUnion(_ other: NumberRuns) {
        let before: NumberRuns = self.all
        self.all.formUnion(other)
        if self.all != before { self.requireRewrite() }
    }

    mutating func subtract(_ other: NumberRuns) {
        self.all.subtract(other)
        self.requireRewrite()
    }

    /// - Returns: whether any deliveries were forgotten.
    mutating func limit(runs: Int, streams: Int, keeping stream: UInt64?) -> Bool {
        var hasForgotten: Bool = self.all.limitStreams(to: streams, keeping: stream)
        while self.all.trim(toAbout: runs) { hasForgotten = true }
        return hasForgotten
    }

    // MARK: Storage

    /// Returns the changes that bring the stored rows up to date.
    ///
    /// - Parameter client: the hash of the client ID.
    mutating func takeChanges(session: UInt64, client: UInt64) -> [JournalEntry] {
        guard self.hasChanges else { return [] }
        let isFragmented: Bool = self.closedRuns > 2 * self.all.runCount + Self.rowRunsMax
        let lastIndex: Int = self.closedRows + self.open.runCount / Self.rowRunsMax
        if self.needsRewrite || isFragmented || lastIndex > DeliveryHistoryRow.indexMax {
            self.open = self.all
            self.closedRows = 0
            self.closedRuns = 0
        }
        var changes: [JournalEntry] = []
        var index: Int = self.closedRows
        for runs in self.open.split(runs: Self.rowRunsMax) {
            let row: DeliveryHistoryRow = DeliveryHistoryRow(session: session, index: index, client: client, runs: runs)
            changes.append(.put(.setting(row.setting)))
            index += 1
        }
        changes += self.deletions(from: index, session: session)
        self.rowCount = index
        if self.open.runCount >= Self.openRunsMax {
            self.closedRows = index
            self.closedRuns += self.open.runCount
            self.open = NumberRuns()
        }
        self.needsRewrite = false
        self.hasChanges = false
        return changes
    }

    /// Returns the changes that delete all rows. The deliveries stay in memory.
    mutating func takeDeletions(session: UInt64) -> [JournalEntry] {
        let changes: [JournalEntry] = self.deletions(from: 0, session: session)
        self = DeliveryHistory(self.all)
        return changes
    }

    private func deletions(from first: Int, session: UInt64) -> [JournalEntry] {
        stride(from: first, to: self.rowCount, by: 1).map { (index: Int) -> JournalEntry in
            .delete(.setting(DeliveryHistoryRow.name(session: session, index: index)))
        }
    }

    private mutating func requireRewrite() {
        self.open = NumberRuns()
        self.needsRewrite = true
        self.hasChanges = true
    }
}

extension SessionState {
    /// Identifies the delivery that a queue entry represents; nil if its record was not kept.
    ///
    /// - Returns: `successor` is the identity under which the client's own node may publish a presumed will again. A
    ///   retained will has no successor, because its second publication must replace the restored retained value.
    @inline(__always)
    func delivery(of entry: SessionQueue.Entry) -> (id: MessageID, hasIdentity: Bool, successor: MessageID?)? {
        var result: (id: MessageID, hasIdentity: Bool, successor: MessageID?)?
        // A closure that captured `self` would copy the whole state.
        let shares: ShareNumbers = self.shares
        self.queue.withRecord(of: entry) { record in
            guard var message: MessageView = MessageRecord.read(record) else { return }
            result = (MessageID(of: message, entry, shares: shares), message.id.isPresent, nil)
            guard message.id.isPresumed, message.stamp == 0 else { return }
            message.id = message.id.renewed
            result?.successor = MessageID(of: message, entry, shares: shares)
        }
        return result
    }

    func hasDelivered(_ id: MessageID, hasIdentity: Bool) -> Bool {
        let delivered: NumberRuns? = hasIdentity ? self.history?.all : self.ledger?.unidentified
        return delivered?.contains(id) ?? false
    }

    mutating func addToHistory(_ id: MessageID) {
        if !self.hasHistory { self.history = DeliveryHistory() }
        self.modifyHistory { $0.insert(id) }
    }
}

extension Session {
    /// Whether a peer has lowered this message to QoS 0 because the peer does not know yet that a recovered session is
    /// here. The peer has then also routed the message to the original session, at the subscription's QoS.
    ///
    /// - Parameter message: a message that has an identity. Messages that were published at QoS 0 have none.
    func expectsFromMerge(_ message: MessageView) -> Bool {
        guard message.qos == .atMostOnce, message.stamp == 0, !message.id.isWill, self.state.ledger?.isRestored == true
        else { return false }
        return self.state.subscriptions.contains { (filter: FilterKey, held: HeldSubscription) -> Bool in
            // The pointer does not leave the closure.
            held.options.qos > 0 && !filter.isShared
                && filter.bytes.withUnsafeBytes { TopicFilter.matches(filter: $0, topic: message.topic) }
        }
    }

    /// Whether the client has already been sent this message from its queue. A peer's backlog can contain the same
    /// message at QoS 0, if the peer collected it for other subscribers before the session came here.
    @inline(never)
    func hasBeenSent(_ id: MessageID) -> Bool {
        self.state.hasLedger
            && (self.deliveriesInFlight.contains(id) || self.state.hasDelivered(id, hasIdentity: true))
    }
}
