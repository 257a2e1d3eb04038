import NIOCore
import Protocol
import Synchronization

/// Moves jobs from one shard's offline, revoked and saturated members to the others in their groups, a page at a time.
/// A *job* is a message that a session has queued for a share group. `docs/internals/session-recovery.md` describes the
/// rules.
///
/// Owned by the shard's event loop.
final class JobDispatcher {
    /// A session whose jobs may have to move.
    private final class Holder {
        let session: Session
        var due: NIODeadline
        /// The shared subscriptions that may have jobs.
        var shares: [UInt16] = []
        /// For each shared subscription, the message number up to which the tail has no jobs.
        var cursors: [UInt16: UInt64] = [:]
        var firstCursor: UInt64 = 0
        /// Since when the session's groups have appeared to have no members.
        var orphanedSince: NIODeadline?

        init(_ session: Session, due: NIODeadline) {
            self.session = session
            self.due = due
        }

        func cursor(of share: UInt16) -> UInt64 {
            max(self.cursors[share] ?? self.firstCursor, self.session.state.queue.tail.after)
        }
    }

    /// How long an offline member keeps its jobs, so that they stay in order if it reconnects at once.
    private static let grace: TimeAmount = .seconds(2)
    /// How long a group must have no members before its jobs are discarded. A node that has just started may not know
    /// the members on other nodes yet.
    private static let orphanTime: TimeAmount = .seconds(10)
    private static let pageCountMin: Int = 8
    private static let pageCountMax: Int = 512
    private static let pageBytesMax: Int = 1 << 20

    private unowned let shard: Shard
    private var holders: [UInt32: Holder] = [:]
    /// The holders take turns in this order.
    private var turns = CircularBuffer<Holder>(initialCapacity: 1)
    private var isPageOpen: Bool = false
    /// The number of jobs per page. It grows while members keep up, so that slow ones get few jobs in advance.
    private var pageCount: Int = JobDispatcher.pageCountMin
    private var timer = BackoffTimer()

    init(_ shard: Shard) {
        self.shard = shard
    }

    // MARK: Events

    /// Checks which of a session's jobs must move, because the session is offline or its client may no longer read some
    /// of its groups.
    ///
    /// - Parameter number: stored jobs up to this one must not move.
    func review(_ session: Session, after number: UInt64 = 0) {
        let hasMessages: Bool = !session.state.queue.isEmpty || session.state.queue.tail.count > 0
        guard hasMessages || session.clientID.holdsJobs, let holder: Holder = self.holder(of: session) else { return }
        holder.firstCursor = max(holder.firstCursor, number)
        holder.shares = session.state.shares.all.map(\.number).sorted()
        // Pause sending, which would discard the jobs that the client may not read.
        if session.connection != nil { session.pausesForJobs = true }
    }

    /// An offline session has queued a job.
    func onJob(_ share: UInt16, for session: Session) {
        guard let holder: Holder = self.holder(of: session), !holder.shares.contains(share) else { return }
        holder.shares.append(share)
    }

    /// A connected member does not keep up, so members with room may take the jobs that it has not been sent.
    func offerUnsent(of session: Session) {
        guard session.state.queue.waitingCount > 0, !self.shard.delivery.shareChooser.hasAffinity else { return }
        for share in session.state.shares.all.map(\.number).sorted() { self.onJob(share, for: session) }
    }

    private func holder(of session: Session) -> Holder? {
        // A promoted replica leaves moving jobs to the node that adopts its sessions.
        guard self.shard.shared.configuration.promotion == nil, session.feed == nil else { return nil }
        if let holder: Holder = self.holders[session.slot], holder.session === session {
            if session.connection == nil, !session.clientID.holdsJobs, holder.due == .distantPast {
                holder.due = self.shard.now + Self.grace
            }
            return holder
        }
        let isUrgent: Bool = session.connection != nil || session.clientID.holdsJobs
        let holder = Holder(session, due: isUrgent ? .distantPast : self.shard.now + Self.grace)
        self.holders[session.slot] = holder
        self.turns.append(holder)
        if isUrgent { self.timer.reset() }
        if isUrgent || self.turns.count == 1 { self.schedule() }
        return holder
    }

    /// Whether the session will never deliver the jobs itself, so that they should move even to an offline member.
    private static func isUrgent(_ session: Session) -> Bool {
        session.connection != nil && session.pausesForJobs || session.clientID.holdsJobs
    }

    // MARK: Taking turns

    private func schedule() {
        self.timer.schedule(on: self.shard) { [weak self] in self?.run() }
    }

    private func run() {
        guard !self.isPageOpen else { return }
        self.shard.enterTable()
        var demands: [[UInt8]: Delivery.GroupDemand] = [:]
        for _ in 0..<self.turns.count {
            guard let holder: Holder = self.turns.popFirst() else { break }
            let session: Session = holder.session
            let exists: Bool = self.shard.sessions.contains(session) && session.phase != .departing
            guard exists, !holder.shares.isEmpty else {
                self.release(holder, exists: exists)
                continue
            }
            self.turns.append(holder)
            guard self.isAvailable(session), !session.isReadingTail, holder.due <= self.shard.now else { continue }
            if self.startPage(of: holder, &demands) { return }
        }
        self.pageCount = max(Self.pageCountMin, self.pageCount * 7 / 8)
        if !self.turns.isEmpty { self.schedule() }
    }

    private func isAvailable(_ session: Session) -> Bool {
        session.lifecycle.isSettled && session.occasional.sink == nil && !self.shard.isStopping
    }

    private func release(_ holder: Holder, exists: Bool) {
        let session: Session = holder.session
        if self.holders[session.slot] === holder { self.holders[session.slot] = nil }
        guard exists else { return }
        session.pausesForJobs = false
        session.connection?.pump()
        // A session that is being merged is reviewed again afterwards.
        if session.clientID.holdsJobs, self.isAvailable(session) { self.shard.end(session, nil) }
    }

    /// - Returns: false if the holder has to wait.
    private func startPage(of holder: Holder, _ demands: inout [[UInt8]: Delivery.GroupDemand]) -> Bool {
        let session: Session = holder.session
        let isUrgent: Bool = Self.isUrgent(session)
        for share in holder.shares {
            guard let filter: [UInt8] = session.state.shares.filter(share),
                session.connection == nil
                    || (isUrgent
                        ? session.state.occasional.suspendedShares.contains(FilterKey(filter))
                        : session.state.queue.waitingCount > 0)
            else {
                holder.shares.removeAll { $0 == share }
                continue
            }
            let demand: Delivery.GroupDemand =
                (isUrgent || session.connection != nil ? nil : demands[filter])
                ?? self.shard.delivery.demand(ofGroup: filter, excluding: session.subscriberID)
            if !isUrgent, session.connection == nil { demands[filter] = demand }
            if demand == .noMembers, isUrgent, self.hasGroupEnded(for: holder) {
                holder.shares.removeAll { $0 == share }
                if holder.shares.isEmpty, session.clientID.holdsJobs { self.shard.drops.noteDiscardedJobs(of: session) }
            }
            guard demand == .ready || demand == .offline && isUrgent else { continue }
            holder.orphanedSince = nil
            holder.shares = holder.shares.filter { $0 != share } + [share]
            self.isPageOpen = true
            self.readPage(of: holder, share)
            return true
        }
        return false
    }

    private func hasGroupEnded(for holder: Holder) -> Bool {
        guard holder.session.connection == nil else { return true }
        if holder.orphanedSince == nil
            || self.shard.shared.reconciliation.hasUnreachableMembers.load(ordering: .relaxed)
        {
            holder.orphanedSince = self.shard.now
        }
        return holder.orphanedSince.map { $0 + Self.orphanTime <= self.shard.now } ?? false
    }

    private func endPage(hasProgress: Bool) {
        self.isPageOpen = false
        if hasProgress {
            self.timer.reset()
            self.pageCount = min(self.pageCount * 2, Self.pageCountMax)
        }
        self.schedule()
    }

    // MARK: Pages

    private func readPage(of holder: Holder, _ share: UInt16) {
        let session: Session = holder.session
        let limits: BrokerConfiguration = self.shard.configuration
        let countMax: Int = max(1, min(self.pageCount, limits.maximumQueuedMessages / 8))
        let bytesMax: Int = min(Self.pageBytesMax, limits.maximumQueuedBytes / 8)
        var page = JobPage(session, share: share, shard: self.shard)
        page.readMemory(countMax: countMax, bytesMax: bytesMax)
        guard page.isEmpty else { return self.move(page) { _ in } }
        let last: UInt64 = session.state.queue.lastMessage
        guard session.state.queue.tail.count > 0, holder.cursor(of: share) < last else {
            holder.shares.removeAll { $0 == share }
            return self.endPage(hasProgress: true)
        }
        session.isReadingTail = true
        let number: UInt64 = session.state.storedNumber
        let onRead: ([StoredMessage]) -> Void = { messages in
            session.isReadingTail = false
            guard self.isAvailable(session), session.state.storedNumber == number else {
                session.connection?.pump()
                return self.endPage(hasProgress: false)
            }
            page.add(messages)
            self.move(page) { firstKept in
                holder.cursors[share] = firstKept.map { $0 - 1 } ?? messages.last?.delivery.message ?? last
            }
        }
        let bound = NIOLoopBound(onRead, eventLoop: self.shard.eventLoop)
        let mailbox: ShardMailbox = self.shard.shared.mailboxes[self.shard.index]
        var read = TailRead(session: number, after: holder.cursor(of: share), countMax: countMax, bytesMax: bytesMax) {
            messages in
            mailbox.post(.command { _ in bound.value(messages) })
        }
        read.wantsRecord = { $0.share == share }
        self.shard.journal.read(read)
    }

    /// - Parameter onMoved: gets the number of the first job that no member had room for.
    private func move(_ page: JobPage, _ onMoved: @escaping (_ firstKept: UInt64?) -> Void) {
        page.move(toOfflineMembers: Self.isUrgent(page.session)) { count, firstKept in
            onMoved(firstKept)
            page.session.connection?.pump()
            self.endPage(hasProgress: count > 0 || page.isEmpty)
        }
    }
}

@available(*, unavailable)
extension JobDispatcher: Sendable {}
