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

/// Keeps one shard's part of `BusyMembers` up to date. It polls, so that acknowledgements cost nothing extra.
///
/// Owned by the shard's event loop.
final class BusyMemberWatch {
    private static let waitingMax: Int = 32
    private static let bytesMax: Int = 4 << 20

    private unowned let shard: Shard
    private var sessions: [Session] = []
    private var timer = BackoffTimer()

    init(_ shard: Shard) {
        self.shard = shard
    }

    /// A connected member has got a job that had been queued for another one.
    func onJob(for session: Session) {
        guard self.isBusy(session), !self.sessions.contains(where: { $0 === session }) else { return }
        self.sessions.append(session)
        let groups: [[UInt8]] = session.state.shares.all.map(\.filter)
        self.shard.shared.busyMembers.update([(session.subscriberID, groups)], on: self.shard)
        self.timer.reset()
        self.schedule()
    }

    private func isBusy(_ session: Session) -> Bool {
        let limits: BrokerConfiguration = self.shard.configuration
        return session.connection != nil
            && (session.state.log.waitingCount > min(Self.waitingMax, limits.maximumQueuedMessages / 4)
                || session.state.log.byteCount > min(Self.bytesMax, limits.maximumQueuedBytes / 4))
    }

    private func schedule() {
        self.timer.schedule(on: self.shard) { [weak self] in self?.review() }
    }

    private func review() {
        let ready: [Session] = self.sessions.filter { !self.isBusy($0) }
        self.sessions.removeAll { !self.isBusy($0) }
        // A slot may have been reused by a member that is busy.
        let freed: Set<SubscriberID> = Set(ready.map(\.subscriberID)).subtracting(self.sessions.map(\.subscriberID))
        // Also without changes, because another member may have connected.
        self.shard.shared.busyMembers.update(freed.map { ($0, nil) }, on: self.shard)
        if !self.sessions.isEmpty { self.schedule() }
    }
}

@available(*, unavailable)
extension BusyMemberWatch: Sendable {}
