import NIOCore
import Synchronization

/// The connected members of this node that have enough jobs for now. `JobDispatcher` gives them no further ones.
///
/// Safe on any thread.
final class BusyMembers: Sendable {
    private let groups: Mutex<[SubscriberID: [[UInt8]]]> = Mutex([:])

    func contains(_ member: SubscriberID) -> Bool { self.groups.withLock { $0[member] != nil } }

    /// Records changes, and tells the peers which groups have only busy members here.
    ///
    /// - Parameter changes: the groups of each member; nil if it is not busy any more.
    fileprivate func update(_ changes: [(member: SubscriberID, groups: [[UInt8]]?)], on shard: Shard) {
        shard.enterTable()
        let hasChanged: Bool = self.groups.withLock { (busy) -> Bool in
            for (member, groups) in changes { busy[member] = groups }
            let saturated: [[UInt8]] = Set(busy.values.joined()).filter { (filter: [UInt8]) -> Bool in
                guard let group: UInt32 = shard.reader.group(filter) else { return false }
                return shard.reader.members(ofGroup: group).present.allSatisfy { busy[$0.subscriber] != nil }
            }
            let filters = Set(saturated.map { PressuredFilter(.busyGroup, filter: $0) })
            return shard.shared.pressure.replace(filters, of: .shareGroups)
        }
        if hasChanged { shard.shared.observer.withLock { $0 }?.pressureChanged() }
    }
}

/// Keeps one shard's part of `BusyMembers` up to date, and offers the unsent jobs of saturated members to the others. It
/// polls, so that acknowledgements cost nothing extra.
///
/// Owned by the shard's event loop.
final class BusyMemberWatch {
    private struct Member {
        let session: Session
        /// Since when it has had no room for another job.
        let since: NIODeadline
        var isBusy: Bool = false
    }

    private static let waitingMax: Int = 32
    private static let bytesMax: Int = 4 << 20
    /// A member that catches up within this time keeps its jobs.
    private static let patience: TimeAmount = .milliseconds(500)

    private unowned let shard: Shard
    private var members: [Member] = []
    private var timer = BackoffTimer()

    init(_ shard: Shard) {
        self.shard = shard
    }

    /// A connected member has got jobs.
    ///
    /// - Parameter areMoved: they had been queued for another member, and more follow unless this one is busy.
    func onJobs(for session: Session, areMoved: Bool) {
        guard session.isSaturated else { return }
        session.hasUnofferedJobs = true
        if !exchange(&session.isWatchedMember, with: true) {
            self.members.append(Member(session: session, since: self.shard.now))
            if self.members.count == 1 { self.schedule() }
        }
        guard areMoved, self.hasEnough(session),
            let index: Int = self.members.firstIndex(where: { $0.session === session }),
            !exchange(&self.members[index].isBusy, with: true)
        else { return }
        self.shard.shared.busyMembers.update(
            [(session.subscriberID, session.state.shares.all.map(\.filter))],
            on: self.shard
        )
        self.timer.reset()
        self.schedule()
    }

    private func hasEnough(_ session: Session) -> Bool {
        let limits: BrokerConfiguration = self.shard.configuration
        return session.state.log.waitingCount > min(Self.waitingMax, limits.maximumQueuedMessages / 4)
            || session.state.log.byteCount > min(Self.bytesMax, limits.maximumQueuedBytes / 4)
    }

    private func schedule() {
        self.timer.schedule(on: self.shard) { [weak self] in self?.review() }
    }

    private func review() {
        // The oldest members come first, so one that has reused a slot has the last word.
        var changes: [(member: SubscriberID, groups: [[UInt8]]?)] = []
        for var member in exchange(&self.members, with: []) {
            let session: Session = member.session
            session.isWatchedMember = session.isSaturated
            let isBehind: Bool = session.isSaturated && self.shard.now - member.since >= Self.patience
            let isBusy: Bool = isBehind || session.isSaturated && self.hasEnough(session)
            if exchange(&member.isBusy, with: isBusy) || isBusy {
                changes.append((session.subscriberID, isBusy ? session.state.shares.all.map(\.filter) : nil))
            }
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
    /// Whether the client is connected, but another message would have to wait.
    var isSaturated: Bool {
        self.connection != nil && (self.state.log.waitingCount > 0 || self.state.log.unfinishedCount >= self.window)
    }
}
