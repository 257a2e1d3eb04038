import Logging
import NIOCore
import Protocol
import Support

/// Consecutive jobs of one session and group, and their transfer to other members.
///
/// Confined to the event loop of the session's shard.
struct JobPage {
    let session: Session
    private let share: UInt16
    private let shard: Shard
    private var jobs: [(entry: SessionQueue.Entry, record: [UInt8])] = []

    init(_ session: Session, share: UInt16, shard: Shard) {
        self.session = session
        self.share = share
        self.shard = shard
    }

    var isEmpty: Bool { self.jobs.isEmpty }

    mutating func readMemory(countMax: Int, bytesMax: Int) {
        let queue: SessionQueue = self.session.state.queue
        var bytes: Int = 0
        // A connected client is working on the jobs that it has been sent.
        let first: Int = self.session.connection == nil ? 0 : queue.resendIndex
        for entry in queue.entries.dropFirst(first) where entry.share == self.share && entry.isMovableJob {
            bytes += Int(entry.length)
            guard self.jobs.isEmpty || self.jobs.count < countMax && bytes <= bytesMax else { return }
            queue.withRecord(of: entry) { self.jobs.append((entry, $0.bytes)) }
        }
    }

    mutating func add(_ tail: [StoredMessage]) {
        for message in tail where message.delivery.share == self.share {
            if let entry = SessionQueue.Entry(message.delivery) { self.jobs.append((entry, message.record)) }
        }
    }

    /// Gives jobs to members until none has room. A job leaves the session only when it is safe with its new member.
    ///
    /// - Parameter done: gets how many jobs have left, and the number of the first one that has not.
    func move(toOfflineMembers: Bool, _ done: @escaping (_ count: Int, _ firstKept: UInt64?) -> Void) {
        let (session, shard): (Session, Shard) = (self.session, self.shard)
        let isStored: Bool = session.state.storedNumber != 0
        // A full disk would store a job's deletion but postpone its new delivery. If space is short, the session
        // therefore keeps each job until the new delivery is stored.
        let hasSpace: Bool =
            shard.shared.storage?.space?.fits(bytes: 4 * self.jobs.reduce(0) { $0 + $1.record.count }) != false
        var finished: [SessionQueue.Entry] = []
        var inTransit: [SessionQueue.Entry] = []
        shard.enterTable()
        for (entry, record) in self.jobs {
            // The job is copied before the closure returns.
            guard let target: Target = record.withUnsafeBytes({ self.assign($0, entry, toOfflineMembers) }) else {
                break
            }
            if isStored, target == .peer || !hasSpace { inTransit.append(entry) } else { finished.append(entry) }
        }
        let count: Int = finished.count + inTransit.count
        let firstKept: UInt64? = self.jobs.dropFirst(count).first?.entry.message
        // Jobs that stay on this node can be removed now, because the wait below stores each deletion and its new
        // delivery in one transaction.
        self.remove(finished)
        guard count > 0 else { return done(0, firstKept) }
        let isHeld: Bool = !inTransit.isEmpty
        if isHeld { (session.jobsInTransit, session.isReadingTail) = ([], true) }
        OutboxRouter(on: shard).whenStoredOrConfirmed {
            if isHeld {
                self.remove(inTransit)
                session.isReadingTail = false
                for body in session.jobsInTransit.take() ?? [] { body() }
                shard.resume(heldShardTransfersOf: session)
            }
            done(count, firstKept)
        }
        shard.flushes.flushOverdue()
    }

    private enum Target {
        case nobody
        case local
        case peer
    }

    /// - Returns: nil if no member has room.
    private func assign(
        _ record: UnsafeRawBufferPointer,
        _ entry: SessionQueue.Entry,
        _ toOfflineMembers: Bool
    ) -> Target? {
        let delivery: Delivery = self.shard.delivery
        guard let filter: [UInt8] = self.session.state.shares.filter(self.share),
            let group: UInt32 = self.shard.reader.group(filter)
        else { return nil }
        guard let job: MessageView = MessageRecord.read(record) else {
            self.shard.logger.error(
                "a queued message is missing from storage; it will not be delivered",
                metadata: ["client": "\(self.session.clientID.text.logged)"]
            )
            return .nobody
        }
        if job.id.isWill, !self.shard.wills.admit(job.id, isOwn: true) { return .nobody }
        let holder: SubscriberID = self.session.subscriberID
        let request: ShareChooser.Request = delivery.shareRequest(job)
        let member: Route? =
            toOfflineMembers && delivery.demand(ofGroup: filter, excluding: holder) == .offline
            ? delivery.chooseOfflineMember(ofGroup: group, excluding: holder)
            : delivery.chooseReadyMember(ofGroup: group, filter, request, excluding: holder)
        guard let member else { return nil }
        PublicationTime.with(job.hasOnlyTime ? nil : self.session.since, asOriginOf: job) {
            delivery.move($0, to: member, ofGroup: group, key: request.key)
        }
        return member.subscriber.isPeer ? .peer : .local
    }

    private func remove(_ entries: [SessionQueue.Entry]) {
        guard !entries.isEmpty else { return }
        let session: Session = self.session
        self.shard.provisional.willRemoveMessages(of: session)
        var keys = Set(entries.map(\.key))
        session.state.queue.remove(&keys)
        for entry in entries where keys.contains(entry.key) { session.state.queue.removeInTail(entry) }
        self.shard.journal.storeChanges(of: session)
    }
}

@available(*, unavailable)
extension JobPage: Sendable {}
