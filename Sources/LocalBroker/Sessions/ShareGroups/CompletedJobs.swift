import NIOCore
import Protocol
import Synchronization

/// The QoS 2 jobs that members have recently received. Safe on any thread.
///
/// If a node fails while it passes a job on, both its replica and the next node have the job. Nodes therefore exchange
/// these lists during an outage, and do not begin the delivery of a job that is listed.
///
/// Within this node, a job also counts as completed while it is in flight on another open connection, because the job
/// cannot move until that connection closes.
final class CompletedJobs: Sendable {
    private struct State {
        /// The jobs that this node's members have received, oldest first.
        var own = CircularBuffer<UInt64>(initialCapacity: 1)
        /// How many jobs were ever added to `own`.
        var serial: UInt64 = 0
        /// The jobs that members of any node have received. The newer set replaces the older one when it is full.
        var newer: Set<UInt64> = []
        var older: Set<UInt64> = []
        /// The connections that have sent jobs and await their PUBRECs.
        var inFlight: [UInt64: ObjectIdentifier] = [:]

        mutating func insert(_ job: UInt64) {
            self.newer.insert(job)
            if self.newer.count >= 4 * CompletedJobs.ownMax { self.older = exchange(&self.newer, with: []) }
        }
    }

    private static let ownMax: Int = 16_384

    private let state: Mutex<State> = Mutex(State())

    /// Whether a member has received the job, or another connection is delivering it.
    ///
    /// - Parameter job: a delivery's identity, which includes its group.
    func contains(_ job: MessageID, for connection: Connection) -> Bool {
        let (hash, asker): (UInt64, ObjectIdentifier) = (Self.hash(job), ObjectIdentifier(connection))
        return self.state.withLock {
            $0.newer.contains(hash) || $0.older.contains(hash) || $0.inFlight[hash, default: asker] != asker
        }
    }

    func onSent(_ job: MessageID, by connection: Connection) {
        let (hash, sender): (UInt64, ObjectIdentifier) = (Self.hash(job), ObjectIdentifier(connection))
        connection.hasSentExactlyOnceJob = true
        self.state.withLock { $0.inFlight[hash] = sender }
    }

    /// Forgets the jobs in flight on a connection. Call this before its session can give them to other members.
    func onClosing(_ connection: Connection) {
        guard connection.hasSentExactlyOnceJob else { return }
        let sender = ObjectIdentifier(connection)
        self.state.withLock { state in state.inFlight = state.inFlight.filter { $0.value != sender } }
    }

    func insert(_ job: MessageID) {
        let hash: UInt64 = Self.hash(job)
        self.state.withLock { state in
            if state.own.count == Self.ownMax { state.own.removeFirst() }
            state.own.append(hash)
            state.serial += 1
            state.inFlight[hash] = nil
            state.insert(hash)
        }
    }

    fileprivate func insert(announced jobs: [UInt64]) {
        self.state.withLock { state in
            for job in jobs { state.insert(job) }
        }
    }

    fileprivate func page(after serial: inout UInt64, countMax: Int) -> [UInt64] {
        self.state.withLock { (state) -> [UInt64] in
            let missing = Int(min(state.serial - serial, UInt64(state.own.count)))
            let page = Array(state.own.suffix(missing).prefix(countMax))
            serial = state.serial - UInt64(missing - page.count)
            return page
        }
    }

    private static func hash(_ job: MessageID) -> UInt64 { (job.stream &* 0x9E37_79B9_7F4A_7C15) ^ job.sequence }
}

extension Broker {
    /// The next jobs to announce to a peer; none while the cluster is healthy. Advances the position.
    package func completedJobs(after serial: inout UInt64, countMax: Int) -> [UInt64] {
        guard self.shared.reconciliation.isRecording.load(ordering: .relaxed) else { return [] }
        return self.shared.completedJobs.page(after: &serial, countMax: countMax)
    }

    /// Records jobs that a peer has announced.
    package func noteCompletedJobs(_ jobs: [UInt64]) {
        self.shared.completedJobs.insert(announced: jobs)
    }
}

extension Shard {
    /// Whether a job at this QoS must be checked against `CompletedJobs`. After an outage, the second copy of a QoS 2
    /// job can also be with a member that subscribes at QoS 1.
    @inline(__always)
    func checksCompletedJobs(at qos: QoS) -> Bool {
        qos == .exactlyOnce || self.shared.reconciliation.isRecording.load(ordering: .relaxed)
    }

    /// Adds a job to `CompletedJobs` when its PUBREC arrives. Call this before the session's queue handles the PUBREC.
    func noteJobReceived(_ packetID: UInt16, by session: Session) {
        guard let index = session.state.queue.find(packetID) else { return }
        let entry: SessionQueue.Entry = session.state.queue.entries[index]
        guard entry.share != 0, entry.state == .awaitingReceived else { return }
        session.state.queue.withRecord(of: entry) { record in
            guard let job: MessageView = MessageRecord.read(record), job.id.isPresent else { return }
            self.shared.completedJobs.insert(MessageID(of: job, entry, shares: session.state.shares))
        }
    }
}
