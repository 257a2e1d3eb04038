import NIOCore

/// Schedules the paged transfers to this node: which are open, which pulls the next page, and when each is complete.
///
/// A session's queue can be larger than memory, and sending it in one piece would block the link for all other traffic.
/// A large queue (see `PagingSettings`) is therefore copied in *pages*, after the source has closed the old connection
/// and before it sends the subscriptions. The destination requests each page with a *pull*. A message is never split
/// between pages.
///
/// ```text
/// destination                   source
///   │── claim ───────────────────▶│
///   │◀── queue head ──────────────│  the session without its messages
///   │── pull ────────────────────▶│
///   │◀── page ────────────────────│  one for each pull, in order
///   │── pull, 0 bytes ───────────▶│  once the pages have caught up and are stored
///   │◀── subscriptions ───────────│  the migration continues as usual
/// ```
///
/// The invariant: no markers exist yet, so new messages join the end of the source's queue, and the final `state`
/// contains exactly the messages that no page has carried. The source keeps the whole queue until `taken`. The
/// exception is a promoted replica, which shares its host's disk: if space is short, the host syncs every 8 MiB and
/// reports its progress in `safeThrough`, up to which the source deletes its messages.
///
/// A pull is outstanding until its page is stored and replicated, so the limits on pulls bound both memory use and the
/// delay of other traffic. `PageWindow` sizes the pages. An adopted or merged offline queue of more than 4 KiB is kept
/// only on disk. A merge searches up to 262,144 ranges of the stored queue for duplicates, for at most 1 s per page.
/// Any other duplicates occupy the queue until they are dropped at delivery.
///
/// Only lack of progress times out. Until then, both ends renew the deadlines of every node that waits for the session,
/// once a second. The other cases:
/// - Several nodes have a session. The claim pages only from the newest. The others are cancelled and merged
///   afterwards. At equal epochs, a node's session is newer than that of its own promoted replica.
/// - The source sends no data for `partTimeout`, no page is stored for `storageTimeout`, or the source hears nothing
///   for `sourceTimeout`. The transfer is cancelled, and the session stays at the source. The same happens if the
///   transfer exceeds both twice the initial queue and 2 × `--max-queued-bytes` + 64 MiB.
/// - The source dies. The pages are dropped, and the claim continues with its promoted replica. Once a node's pages
///   have been dropped, the claim accepts nothing more from it, because its state would omit their messages.
/// - The client gives up and connects to the source, which cancels the transfer and serves it at once. Other nodes
///   refuse the client meanwhile, unless it requests a clean start.
///
/// Transfers are identified by claim number. Events only change state; `advance` returns the next steps.
struct PagePuller: Sendable {
    private struct Waiting: Sendable {
        let number: UInt64
        let source: String
        let hasClient: Bool
        let head: ByteBuffer
    }

    private struct Pull: Sendable {
        let bytes: Int
        let sentAt: NIODeadline
        /// Nil until the page has arrived.
        var receivedBytes: Int?
    }

    private enum Phase: Sendable {
        /// The broker prepares to store pages.
        case opening
        case pulling
        /// The source has reached the end of the queue, and the outstanding pages are being stored.
        case caughtUp
        /// The subscriptions have been requested.
        case complete
    }

    private struct Transfer: Sendable {
        let source: String
        let hasClient: Bool
        var phaseStart: NIODeadline
        var phase: Phase = .opening
        /// The outstanding pulls, oldest first.
        var pulls: [Pull] = []
        var parts: ByteBuffer = ByteBuffer()
        var storedBytes: Int = 0
        var safeThrough: UInt64 = 0
        var extraRounds: Int = 0

        /// The transfer with the lowest rank pulls first. Large queues move one after another, because each occupies
        /// disk space twice until it is complete.
        var rank: Int { (self.storedBytes >= PagePuller.largeQueueBytes ? 2 : 0) + (self.hasClient ? 0 : 1) }

        mutating func enter(_ phase: Phase, now: NIODeadline) {
            self.phase = phase
            self.phaseStart = now
        }
    }

    private struct Source: Sendable {
        var window: PageWindow
        var heardAt: NIODeadline
    }

    static let pullsPerSourceMax: Int = 4
    private static let outstandingBytesMax: Int = 4 << 20
    /// The limit for open transfers from one source. It is doubled for transfers whose clients are waiting.
    private static let openPerSourceMax: Int = 4
    private static let largeQueueBytes: Int = 1 << 20
    /// If storing the last pages takes longer than this, the messages queued in the meantime are paged too.
    private static let catchUpTimeMax: TimeAmount = .seconds(1)
    private static let extraRoundsMax: Int = 3
    private static let windowLifetime: TimeAmount = .seconds(10)
    /// How long storing a page may take. The timeout is generous, because a write may be waiting for a promoted replica
    /// to free disk space.
    private static let storageTimeout: TimeAmount = .seconds(60)

    private let settings: PagingSettings
    private var waiting: [Waiting] = []
    private var transfers: [UInt64: Transfer] = [:]
    private var sources: [String: Source] = [:]
    private var storedAt: NIODeadline = .distantPast
    private var mayOpen: Bool = false

    init(_ settings: PagingSettings) {
        self.settings = settings
    }

    var isEmpty: Bool { self.waiting.isEmpty && self.transfers.isEmpty }

    func isComplete(_ number: UInt64) -> Bool { self.transfers[number]?.phase == .complete }

    func outstandingPulls(from source: String) -> Int {
        self.transfers.values.reduce(0) { $1.source == source ? $0 + $1.pulls.count : $0 }
    }

    // MARK: Events

    mutating func add(_ number: UInt64, source: String, hasClient: Bool, head: ByteBuffer) {
        self.waiting.append(Waiting(number: number, source: source, hasClient: hasClient, head: head))
        self.mayOpen = true
    }

    mutating func remove(_ number: UInt64) {
        if self.transfers.removeValue(forKey: number) == nil { self.waiting.removeAll { $0.number == number } }
        self.mayOpen = true
    }

    mutating func onOpened(_ number: UInt64, now: NIODeadline) {
        if self.transfers[number]?.phase == .opening { self.transfers[number]?.enter(.pulling, now: now) }
    }

    /// - Returns: false if no page was requested, or the page exceeds the size limit.
    mutating func onPart(_ number: UInt64, _ part: ByteBuffer, now: NIODeadline) -> Bool {
        guard let source = self.transfers[number]?.source, let pull = self.transfers[number]?.pulls.last,
            pull.receivedBytes == nil
        else { return false }
        self.sources[source]?.heardAt = now
        self.transfers[number]?.parts.writeImmutableBuffer(part)
        return (self.transfers[number]?.parts.readableBytes ?? 0) <= PageMessage.joinedBytesMax
    }

    /// Returns the joined parts, after `onPart` has accepted the last one.
    mutating func takePage(_ number: UInt64, isCaughtUp: Bool, now: NIODeadline) -> ByteBuffer? {
        guard var transfer = self.transfers[number],
            let index = transfer.pulls.firstIndex(where: { $0.receivedBytes == nil })
        else { return nil }
        let page: ByteBuffer = exchange(&transfer.parts, with: ByteBuffer())
        transfer.pulls[index].receivedBytes = page.readableBytes
        if isCaughtUp, transfer.phase == .pulling { transfer.enter(.caughtUp, now: now) }
        self.transfers[number] = transfer
        return page
    }

    /// The oldest outstanding page is stored and replicated.
    mutating func onStored(_ number: UInt64, safeThrough: UInt64, now: NIODeadline) {
        guard var transfer = self.transfers[number], let bytes = transfer.pulls.first?.receivedBytes else { return }
        let pull: Pull = transfer.pulls.removeFirst()
        transfer.storedBytes += bytes
        transfer.safeThrough = max(transfer.safeThrough, safeThrough)
        self.transfers[number] = transfer
        self.sources[transfer.source]?.window.onStored(bytes: bytes, requested: pull.bytes, after: now - pull.sentAt)
        self.storedAt = now
    }

    // MARK: Scheduling

    mutating func advance(now: NIODeadline) -> [MigrationCore.Action] {
        guard !self.isEmpty else { return [] }
        var actions: [MigrationCore.Action] = self.openWaiting(now: now)
        let ranked: [(key: UInt64, value: Transfer)] = self.transfers.sorted { left, right in
            left.value.rank == right.value.rank ? left.key < right.key : left.value.rank < right.value.rank
        }
        for (number, transfer) in ranked {
            if transfer.phase == .caughtUp, transfer.pulls.isEmpty {
                if now - transfer.phaseStart > Self.catchUpTimeMax, transfer.extraRounds < Self.extraRoundsMax {
                    self.transfers[number]?.extraRounds += 1
                    self.transfers[number]?.enter(.pulling, now: now)
                } else {
                    self.transfers[number]?.enter(.complete, now: now)
                    actions.append(Self.request(number, transfer, bytes: 0))
                }
            }
            while self.transfers[number]?.phase == .pulling, let bytes = self.allowance(of: transfer.source) {
                self.transfers[number]?.pulls.append(Pull(bytes: bytes, sentAt: now))
                actions.append(Self.request(number, transfer, bytes: bytes))
            }
        }
        return actions
    }

    /// The sources whose transfers make no progress. The result names sources instead of transfers, because the waiting
    /// transfers from such a source would only time out one after another.
    func stalledSources(timeout: TimeAmount, now: NIODeadline) -> [String: PageAction.Failure] {
        var stalled: [String: PageAction.Failure] = [:]
        for transfer in self.transfers.values {
            let pending: Pull? = transfer.pulls.first { $0.receivedBytes == nil }
            let requestedAt: NIODeadline? = transfer.phase == .complete ? transfer.phaseStart : pending?.sentAt
            let writeAt: NIODeadline? = transfer.phase == .opening ? transfer.phaseStart : transfer.pulls.first?.sentAt
            let heardAt: NIODeadline = self.sources[transfer.source]?.heardAt ?? .distantPast
            if let requestedAt, now - max(requestedAt, heardAt) >= timeout {
                stalled[transfer.source] = .sourceTimeout
            } else if let writeAt, stalled[transfer.source] == nil {
                let progressAt: NIODeadline = max(writeAt, heardAt, self.storedAt)
                if now - progressAt >= Self.storageTimeout { stalled[transfer.source] = .storageTimeout }
            }
        }
        return stalled
    }

    private static func request(_ number: UInt64, _ transfer: Transfer, bytes: Int) -> MigrationCore.Action {
        .send(.paging(claim: number, .pull(bytes: bytes, safeThrough: transfer.safeThrough)), to: transfer.source)
    }

    /// The size of the next page, or nil if the window is full. One pull is always allowed, so no source is starved.
    private func allowance(of source: String) -> Int? {
        let count: Int = self.outstandingPulls(from: source)
        guard count < Self.pullsPerSourceMax, let bytes = self.sources[source]?.window.pageBytes else { return nil }
        var total: Int = bytes
        for transfer in self.transfers.values {
            for pull in transfer.pulls { total += pull.receivedBytes ?? pull.bytes }
        }
        return count == 0 || total <= Self.outstandingBytesMax ? bytes : nil
    }

    private mutating func openWaiting(now: NIODeadline) -> [MigrationCore.Action] {
        guard exchange(&self.mayOpen, with: false) else { return [] }
        var counts: [String: Int] = [:]
        for transfer in self.transfers.values { counts[transfer.source, default: 0] += 1 }
        self.sources = self.sources.filter { counts[$0.key] != nil || now - $0.value.heardAt < Self.windowLifetime }
        let candidates: [Waiting] = self.waiting.filter(\.hasClient) + self.waiting.filter { !$0.hasClient }
        self.waiting = []
        var actions: [MigrationCore.Action] = []
        for next in candidates {
            let limit: Int = next.hasClient ? 2 * Self.openPerSourceMax : Self.openPerSourceMax
            guard counts[next.source, default: 0] < limit else {
                self.waiting.append(next)
                continue
            }
            counts[next.source, default: 0] += 1
            if self.sources[next.source] == nil {
                self.sources[next.source] = Source(window: PageWindow(self.settings), heardAt: now)
            }
            self.transfers[next.number] = Transfer(source: next.source, hasClient: next.hasClient, phaseStart: now)
            actions.append(.paging(.open(next.number, source: next.source, head: next.head)))
        }
        return actions
    }
}
