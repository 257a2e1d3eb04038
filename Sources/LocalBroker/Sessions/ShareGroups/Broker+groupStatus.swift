import NIOCore

/// A share group's members and jobs on one node, or summed over several.
package struct GroupStatus: Equatable, Sendable {
    package var connectedMembers: Int = 0
    package var offlineMembers: Int = 0
    /// Jobs that have not been sent, or whose members are offline.
    package var queuedMessages: Int = 0
    package var inFlightMessages: Int = 0
    /// The age of the oldest queued job; 0 if there are none.
    package var oldestAgeSeconds: Int = 0

    fileprivate mutating func add(_ other: GroupStatus) {
        self.connectedMembers += other.connectedMembers
        self.offlineMembers += other.offlineMembers
        self.queuedMessages += other.queuedMessages
        self.inFlightMessages += other.inFlightMessages
        self.oldestAgeSeconds = max(self.oldestAgeSeconds, other.oldestAgeSeconds)
    }
}

extension Broker {
    /// This node's share groups by their whole filters, `$share/…` included. Empty if the broker has stopped.
    package func groupStatus() async -> [[UInt8]: GroupStatus] {
        var groups: [[UInt8]: GroupStatus] = [:]
        for mailbox in self.shared.mailboxes {
            let part: [[UInt8]: GroupStatus]? = await self.shared.requests.request { respond in
                mailbox.post(.command { GroupCensus($0, done: respond).countSessions(from: 0) })
            }
            for (filter, status) in part ?? [:] { groups[filter, default: GroupStatus()].add(status) }
        }
        return groups
    }
}

/// Counts the members and jobs of one shard on request, a part at a time, so that messages need no counters.
///
/// Owned by the shard's event loop.
private final class GroupCensus {
    /// The part of a member's queue that is only in storage.
    private struct Tail {
        let session: Session
        var cursor: UInt64
        /// The groups whose oldest job has been seen.
        var dated: Set<UInt16>
        /// Set if all messages in the tail are assumed to be for this group, so that only the first one is read.
        let onlyShare: UInt16?
    }

    /// How long to wait for a read. Metrics must be served even if the disk hangs, and then omit the jobs that were not
    /// read.
    private static let readTimeMax: TimeAmount = .seconds(1)

    private let shard: Shard
    private let done: @Sendable ([[UInt8]: GroupStatus]) -> Void
    private var groups: [[UInt8]: GroupStatus] = [:]
    private var tails: [Tail] = []
    private var timeout: Scheduled<Void>?

    init(_ shard: Shard, done: @escaping @Sendable ([[UInt8]: GroupStatus]) -> Void) {
        self.shard = shard
        self.done = done
    }

    func countSessions(from slot: Int) {
        guard let next: Int = self.shard.walkSessions(from: slot, stepsMax: Shard.statusStep, { self.count($0) }) else {
            return self.countNextTail()
        }
        self.shard.eventLoop.assumeIsolated().scheduleTask(in: Shard.pauseTime) { self.countSessions(from: next) }
    }

    /// - Returns: how many entries were read.
    private func count(_ session: Session) -> Int {
        guard !session.state.shares.isEmpty, session.phase == .present else { return 0 }
        let isConnected: Bool = session.connection != nil || session.feed != nil
        for filter in session.state.subscriptions.keys
        where filter.isShared && !session.state.occasional.suspendedShares.contains(filter)
            && !session.clientID.holdsJobs
        {
            self.groups[filter.bytes, default: GroupStatus()].add(
                GroupStatus(connectedMembers: isConnected ? 1 : 0, offlineMembers: isConnected ? 0 : 1)
            )
        }
        let queue: SessionQueue = session.state.queue
        var jobs: [UInt16: GroupStatus] = [:]
        for entry in queue.entries where entry.share != 0 && entry.state != .done && entry.state != .awaitingComplete {
            guard entry.state == .waiting || !isConnected else {
                jobs[entry.share, default: GroupStatus()].inFlightMessages += 1
                continue
            }
            jobs[entry.share, default: GroupStatus()].queuedMessages += 1
            guard jobs[entry.share]?.queuedMessages == 1 else { continue }
            queue.withRecord(of: entry) { jobs[entry.share]?.oldestAgeSeconds = self.age(of: $0, in: session) }
        }
        for (share, status) in jobs { self.add(status, to: share, of: session) }
        if queue.tail.count > 0 {
            let shares: [UInt16] = session.state.shares.all.map(\.number)
            let isPure: Bool =
                shares.count == 1 && session.state.subscriptions.count == 1 && !session.clientID.holdsJobs
            if isPure { self.add(GroupStatus(queuedMessages: queue.tail.count), to: shares[0], of: session) }
            let dated = Set(jobs.filter { $0.value.queuedMessages > 0 }.keys)
            if !isPure || dated.isEmpty {
                self.tails.append(
                    Tail(session: session, cursor: queue.tail.after, dated: dated, onlyShare: isPure ? shares[0] : nil)
                )
            }
        }
        return queue.entries.count
    }

    private func add(_ status: GroupStatus, to share: UInt16, of session: Session) {
        guard let filter: [UInt8] = session.state.shares.filter(share) else { return }
        self.groups[filter, default: GroupStatus()].add(status)
    }

    /// A job that an older release queued may have no time. It then counts as waiting since its member disconnected.
    private func age(of record: RecordView, in session: Session) -> Int {
        let now: UInt64 = self.shard.shared.wallClock()
        let since =
            MessageRecord.read(record).flatMap(PublicationTime.of) ?? (session.connection == nil ? session.since : now)
        return Int((now - min(since, now)) / 1_000)
    }

    private func countNextTail() {
        guard let tail: Tail = self.tails.last else { return self.done(self.groups) }
        let bound = NIOLoopBound(self, eventLoop: self.shard.eventLoop)
        let mailbox: ShardMailbox = self.shard.shared.mailboxes[self.shard.index]
        let undated: Set<UInt16> = Set(tail.session.state.shares.all.map(\.number)).subtracting(tail.dated)
        var read = TailRead(
            session: tail.session.state.storedNumber,
            after: tail.cursor,
            countMax: tail.onlyShare == nil ? 2_000 : 1,
            bytesMax: 1 << 18,
            includesPostponed: true
        ) { page in
            mailbox.post(.command { _ in bound.value.onRead(page) })
        }
        read.wantsRecord = { undated.contains($0.share) }
        self.shard.journal.read(read)
        self.timeout = self.shard.eventLoop.assumeIsolated().scheduleTask(in: Self.readTimeMax) {
            (self.tails, self.timeout) = ([], nil)
            self.done(self.groups)
        }
    }

    private func onRead(_ page: [StoredMessage]) {
        self.timeout.take()?.cancel()
        guard var tail: Tail = self.tails.popLast() else { return }
        var jobs: [UInt16: GroupStatus] = [:]
        for message in page where message.delivery.share != 0 {
            let share: UInt16 = message.delivery.share
            if tail.onlyShare == nil { jobs[share, default: GroupStatus()].queuedMessages += 1 }
            guard tail.dated.insert(share).inserted else { continue }
            // The pointer does not leave the closure.
            jobs[share, default: GroupStatus()].oldestAgeSeconds = message.withRecord {
                self.age(of: $0, in: tail.session)
            }
        }
        for (share, status) in jobs { self.add(status, to: share, of: tail.session) }
        if tail.onlyShare == nil, let last: UInt64 = page.last?.delivery.message,
            last < tail.session.state.queue.lastMessage
        {
            tail.cursor = last
            self.tails.append(tail)
        }
        self.countNextTail()
    }
}

@available(*, unavailable)
extension GroupCensus: Sendable {}
