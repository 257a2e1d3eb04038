import Logging
import NIOCore
import Protocol
import Support
import Synchronization

/// The jobs that members of this node were working on when they disconnected. If members repeatedly disconnect during
/// the same job, the job is probably crashing them, so it is retried with a growing delay.
///
/// Safe on any thread.
final class FailingJobs: Sendable {
    /// How many times a job is retried without a delay, because disconnects have other causes too.
    private static let immediateRetries: Int = 2
    private static let firstDelay: TimeAmount = .seconds(5)
    private static let delayMax: TimeAmount = .hours(1)

    private let attempts: Mutex<AttemptCounts> = Mutex(AttemptCounts())
    /// The jobs that have had their one early retry.
    private let earlyRetries: Mutex<AttemptCounts> = Mutex(AttemptCounts())
    /// When the last delay ends. After that time, checking a job takes no lock.
    private let lastDue: Atomic<UInt64> = Atomic(0)

    @inline(__always)
    func isAnyDelayed(at now: NIODeadline) -> Bool { now.uptimeNanoseconds < self.lastDue.load(ordering: .relaxed) }

    /// - Returns: when the job may be sent again.
    fileprivate func onFailure(of key: UInt64, now: NIODeadline) -> NIODeadline {
        let due: NIODeadline = Self.due(after: self.attempts.withLock { $0.add(key, now: now) })
        self.lastDue.max(due.uptimeNanoseconds, ordering: .relaxed)
        return due
    }

    fileprivate func due(of key: UInt64) -> NIODeadline? {
        guard let attempts = self.attempts.withLock({ $0[key] }) else { return nil }
        let isRetrying = self.earlyRetries.withLock { $0[key]?.last ?? .distantPast } > attempts.last
        return isRetrying ? nil : Self.due(after: attempts)
    }

    /// Whether a job may be retried early. A member that crashes for another reason causes harmless jobs to be delayed,
    /// so each delayed job gets one early attempt once the member completes messages again.
    fileprivate func allowsEarlyRetry(of key: UInt64, now: NIODeadline) -> Bool {
        self.earlyRetries.withLock { $0[key] == nil && $0.add(key, now: now).count == 1 }
    }

    private static func due(after attempts: AttemptCounts.Attempts) -> NIODeadline {
        let step: Int = attempts.count - Self.immediateRetries - 1
        return step < 0 ? .distantPast : attempts.last + min(Self.firstDelay * (1 << (2 * min(step, 8))), Self.delayMax)
    }

    /// Identifies a job at every member of its group. Only messages in a cluster have identities.
    fileprivate static func key(of job: MessageView, group: [UInt8]) -> UInt64 {
        let instance: UInt64 =
            job.id.isPresent ? StableHash.combine(job.id.stream, job.id.sequence) : PublicationTime.of(job) ?? 0
        // The pointer does not leave the closure.
        let parts: [UInt64] = [
            StableHash.hash(job.topic), StableHash.hash(job.payload), group.withUnsafeBytes { StableHash.hash($0) },
        ]
        return parts.reduce(instance) { StableHash.combine($0, $1) }
    }
}

struct WithheldJob {
    fileprivate let packetID: UInt16
    fileprivate let key: UInt64
    fileprivate let timer: Scheduled<Void>
}

extension Broker {
    /// How many jobs are withheld from each connected member, by client ID.
    package func withheldJobs() async -> [String: Int] {
        guard self.shared.failingJobs.isAnyDelayed(at: self.linkLoop.now) else { return [:] }
        var counts: [String: Int] = [:]
        for index in self.shards.indices {
            let part = await self.query(index) { shard in
                shard.connections.values.filter { !$0.withheldJobs.isEmpty }.map {
                    ($0.clientID, $0.withheldJobs.count)
                }
            }
            counts.merge(part ?? [], uniquingKeysWith: +)
        }
        return counts
    }
}

/// Withholds the jobs that `FailingJobs` delays from one connection, and counts the connection's failures.
struct WithheldJobs {
    let connection: Connection

    private var shard: Shard { self.connection.shard }

    private static let withheldMax: Int = 64
    /// How many messages may overtake a withheld job. The queue stops if too many messages overtake one in flight.
    private static let overtakingMax: Int = 512

    /// Counts a failure of the oldest unacknowledged job, which is the likeliest reason that the connection has ended.
    func noteUnfinishedJob(of session: Session) {
        guard !session.state.shares.isEmpty else { return }
        let withheld: [WithheldJob] = exchange(&self.connection.withheldJobs, with: [])
        for job in withheld { job.timer.cancel() }
        let queue: SessionQueue = session.state.queue
        let oldest: SessionQueue.Entry? = queue.entries.prefix(queue.resendIndex).first { entry in
            entry.share != 0 && entry.state == .awaitingAck && !withheld.contains { $0.packetID == entry.packetID }
        }
        guard let oldest, let group: [UInt8] = session.state.shares.filter(oldest.share) else { return }
        queue.withRecord(of: oldest) { record in
            guard let job: MessageView = MessageRecord.read(record) else { return }
            let due: NIODeadline = self.shard.shared.failingJobs.onFailure(
                of: FailingJobs.key(of: job, group: group),
                now: self.shard.now
            )
            guard due > self.shard.now else { return }
            let topic: String = String(decoding: job.topic, as: UTF8.self).logged
            self.connection.log(
                .warning,
                "members of a share group keep disconnecting on a message to \(topic); delaying it"
            )
        }
    }

    /// Returns whether the job must not be sent yet. The caller is modifying the session's queue.
    func withholds(_ job: MessageView, _ entry: SessionQueue.Entry) -> Bool {
        let failing: FailingJobs = self.shard.shared.failingJobs
        guard failing.isAnyDelayed(at: self.shard.now), self.connection.withheldJobs.count < Self.withheldMax,
            let session = self.connection.session,
            let group: [UInt8] = session.state.shares.filter(entry.share)
        else { return false }
        let key = FailingJobs.key(of: job, group: group)
        guard let due = failing.due(of: key), due > self.shard.now else { return false }
        let timer: Scheduled<Void> = self.shard.eventLoop.assumeIsolated().scheduleTask(deadline: due) {
            [weak connection] in
            guard let connection, let session: Session = connection.session else { return }
            connection.shard.beginTick()
            connection.jobs.requeue(entry.packetID, of: session)
            connection.pump()
        }
        self.connection.withheldJobs.append(WithheldJob(packetID: entry.packetID, key: key, timer: timer))
        session.window += 1
        return true
    }

    /// Gives withheld jobs their early retry, because the member has completed another message.
    @inline(never)
    func retryWithheldJobs(of session: Session) {
        for job in self.connection.withheldJobs
        where self.shard.shared.failingJobs.allowsEarlyRetry(of: job.key, now: self.shard.now) {
            self.requeue(job.packetID, of: session)
        }
    }

    /// Moves withheld jobs to the end of the queue before they can block it.
    func unblockQueue(of session: Session) {
        guard session.state.queue.inFlight >= Self.overtakingMax,
            let head: UInt16 = session.state.queue.entries.first?.packetID,
            self.connection.withheldJobs.contains(where: { $0.packetID == head })
        else { return }
        self.requeue(head, of: session)
        self.connection.pump()
    }

    private func requeue(_ packetID: UInt16, of session: Session) {
        guard let position: Int = self.connection.withheldJobs.firstIndex(where: { $0.packetID == packetID }) else {
            return
        }
        self.connection.withheldJobs.remove(at: position).timer.cancel()
        session.window -= 1
        guard let index: CircularBuffer<SessionQueue.Entry>.Index = session.state.queue.find(packetID) else { return }
        let entry: SessionQueue.Entry = session.state.queue.entries[index]
        var copy = SessionQueue()
        session.state.queue.withRecord(of: entry) { record in
            guard let job: MessageView = MessageRecord.read(record) else { return }
            copy.append(job, entry.options, keepsOrigin: true)
        }
        // The new entry and the removal of the old one are stored in one transaction.
        self.shard.tails.appendAndStore(copy, to: session)
        _ = session.state.queue.onAck(packetID)
        self.shard.journal.storeChanges(of: session)
    }
}
