import NIOCore
import Synchronization

/// The connected share group members on this node that have enough jobs (messages of their groups) for now.
/// `JobDispatcher` gives them no further jobs.
///
/// Safe on any thread.
final class BusyMembers: Sendable {
    fileprivate struct Entry {
        let groups: [[UInt8]]
        /// The member still accepts the jobs of offline members, which new jobs would otherwise keep waiting forever.
        let takesOlderJobs: Bool
    }

    private let entries: Mutex<[SubscriberID: Entry]> = Mutex([:])

    func isBusy(_ member: SubscriberID, forOfflineMember: Bool) -> Bool {
        self.entries.withLock { $0[member].map { !forOfflineMember || !$0.takesOlderJobs } ?? false }
    }

    /// Records changes, and tells the peers which groups have only busy members here.
    ///
    /// - Parameter changes: the entry of each member; nil if it is not busy any more.
    fileprivate func update(_ changes: [(member: SubscriberID, entry: Entry?)], on shard: Shard) {
        shard.enterTable()
        let hasChanged: Bool = self.entries.withLock { (busy) -> Bool in
            for (member, entry) in changes { busy[member] = entry }
            let saturated: [[UInt8]] = Set(busy.values.flatMap(\.groups)).filter { (filter: [UInt8]) -> Bool in
                guard let group: UInt32 = shard.reader.group(filter) else { return false }
                return shard.reader.members(ofGroup: group).present.allSatisfy {
                    busy[$0.subscriber]?.takesOlderJobs == false
                }
            }
            let filters = saturated.map { PressuredFilter(.busyGroup, filter: $0) }
            return shard.shared.pressure.replace(filters, of: .shareGroups)
        }
        if hasChanged { shard.shared.observer.withLock { $0 }?.pressureChanged() }
    }
}

/// Keeps one shard's part of `BusyMembers` up to date, and offers the unsent jobs of saturated members to the others.
/// It polls, so that acknowledgements cost nothing extra.
///
/// Owned by the shard's event loop.
final class BusyMemberWatch {
    private struct Member {
        let session: Session
        /// Since when the member has had no room for another job.
        let since: NIODeadline
        var isBusy: Bool = false
        var turns: OlderJobTurns

        var change: (member: SubscriberID, entry: BusyMembers.Entry?) {
            let groups = self.session.state.shares.all.map(\.filter)
            let entry = BusyMembers.Entry(groups: groups, takesOlderJobs: self.turns.isOpen)
            return (self.session.subscriberID, self.isBusy ? entry : nil)
        }
    }

    private static let waitingMax: Int = 32
    private static let bytesMax: Int = 4 << 20
    /// A member that catches up within this time keeps its jobs.
    private static let gracePeriod: TimeAmount = .milliseconds(500)

    private unowned let shard: Shard
    private var members: [Member] = []
    private var timer = BackoffTimer()

    init(_ shard: Shard) {
        self.shard = shard
    }

    /// Records that a connected member has been given jobs.
    ///
    /// - Parameter areMoved: the jobs had been queued for another member, and more follow unless this member is busy.
    func onJobs(for session: Session, areMoved: Bool) {
        guard session.isSaturated else { return }
        session.hasUnofferedJobs = true
        if !exchange(&session.isWatchedMember, with: true) {
            let turns = OlderJobTurns(sent: session.sentCount, waiting: session.state.queue.waitingCount)
            self.members.append(Member(session: session, since: self.shard.now, turns: turns))
            if self.members.count == 1 { self.schedule() }
        }
        guard areMoved, let index = self.members.firstIndex(where: { $0.session === session }) else { return }
        let endsTurn = self.members[index].turns.onMoved(
            sent: session.sentCount,
            waiting: session.state.queue.waitingCount
        )
        guard self.hasEnough(session) && !exchange(&self.members[index].isBusy, with: true) || endsTurn else { return }
        self.shard.shared.busyMembers.update([self.members[index].change], on: self.shard)
        self.timer.reset()
        self.schedule()
    }

    private func hasEnough(_ session: Session) -> Bool {
        let limits: BrokerConfiguration = self.shard.configuration
        return session.state.queue.waitingCount > min(Self.waitingMax, limits.maximumQueuedMessages / 4)
            || session.state.queue.byteCount > min(Self.bytesMax, limits.maximumQueuedBytes / 4)
    }

    /// How many more moved jobs the member can take. They must not fill its queue, whose limit could drop them.
    private func roomForOlderJobs(in session: Session) -> Int {
        let queue = session.state.queue
        let bytes = max(0, self.shard.queueLimits.bytesMax(of: session) / 2 - queue.byteCount)
        let jobBytes = max(1, queue.byteCount / max(1, queue.waitingCount + queue.unfinishedCount))
        return min(
            self.shard.queueLimits.countMax(of: session) / 2 - queue.waitingCount,
            min(bytes, Self.bytesMax) / jobBytes
        )
    }

    private func schedule() {
        self.timer.schedule(on: self.shard) { [weak self] in self?.review() }
    }

    private func review() {
        // Members are in the order of their arrival. If a new member has reused a slot, its change is therefore applied
        // last.
        var changes: [(member: SubscriberID, entry: BusyMembers.Entry?)] = []
        for var member in exchange(&self.members, with: []) {
            let session: Session = member.session
            session.isWatchedMember = session.isSaturated
            let isBehind: Bool = session.isSaturated && self.shard.now - member.since >= Self.gracePeriod
            let isBusy: Bool = isBehind || session.isSaturated && self.hasEnough(session)
            if isBehind { member.turns.review(sent: session.sentCount, room: self.roomForOlderJobs(in: session)) }
            if exchange(&member.isBusy, with: isBusy) || isBusy { changes.append(member.change) }
            if isBehind, exchange(&session.hasUnofferedJobs, with: false) { self.shard.jobs.offerUnsent(of: session) }
            if session.isWatchedMember { self.members.append(member) }
        }
        if !changes.isEmpty { self.shard.shared.busyMembers.update(changes, on: self.shard) }
        if !self.members.isEmpty { self.schedule() }
    }
}

@available(*, unavailable)
extension BusyMemberWatch: Sendable {}

extension Session {
    fileprivate var sentCount: UInt64 { self.connection?.progress.messages ?? 0 }

    /// Whether the client is connected, but another message would have to wait.
    var isSaturated: Bool {
        self.connection != nil && (self.state.queue.waitingCount > 0 || self.state.queue.unfinishedCount >= self.window)
    }
}
