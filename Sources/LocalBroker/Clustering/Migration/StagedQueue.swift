import NIOCore
import Protocol

/// Stores the pages of a queue before its session has arrived.
///
/// The deliveries have no session row, so a restart deletes them. However, if the source deletes the messages that it
/// has sent, the queue is stored as a session of its own, which can be merged with the source's remainder.
///
/// Owned by the event loop of the claiming shard.
final class StagedQueue {
    private let shard: Shard
    private let head: QueueHead
    /// A placeholder session that holds the queue for the shard's storage methods. It has no slot or routes.
    private let holder: Session
    private var hasSessionRow: Bool = false
    private var lastStoredPacketID: UInt16 = 0
    /// The identities of the deliveries so far; nil unless another queue will be merged with this one.
    private(set) var identities: NumberRuns?

    init(_ head: QueueHead, for session: Session, claim: SessionClaim, shard: Shard) {
        let holder: Session = Session(
            clientID: session.clientID,
            slot: .max,
            location: session.location,
            SessionLifecycle(.arriving)
        )
        holder.state = head.state
        holder.state.userName = claim.userName.map { UserName($0) }
        holder.state.history = nil
        // The staged pages and the source's remainder are parts of one queue, so neither may supersede the other.
        holder.state.ledger?.forgetHomes()
        holder.state.provisional = head.state.provisional?.inheriting(SessionQueue())
        if shard.shared.storage != nil { holder.state.storedNumber = shard.shared.makeSessionNumber() }
        self.shard = shard
        self.head = head
        self.holder = holder
        self.identities = claim.isNew ? nil : NumberRuns()
    }

    /// Appends messages with their packet identifiers and states.
    func append(_ messages: SessionQueue) {
        for entry in messages.entries where entry.state != .done {
            messages.withRecord(of: entry) { self.append(entry, record: $0) }
        }
    }

    /// Makes the messages so far, and all later ones, survive a restart.
    func storeAsSession() {
        guard !self.hasSessionRow else { return }
        self.hasSessionRow = true
        self.holder.lifecycle.onStateReceived()
        self.shard.storeSession(self.holder, disconnectedAt: self.shard.nowMilliseconds)
        self.shard.storeEarly(self.holder)
        // Store the will here too, because a merge with the source's remainder discards the remainder's will.
        guard let deadlines = self.head.state.occasional.offlineDeadlines, let will = deadlines.will else { return }
        self.shard.storeWill(will, of: self.holder, dueAt: deadlines.willDueAt)
    }

    /// Puts the pages in front of the messages of the session that has arrived. The caller must store the result.
    func complete(_ arrived: SessionState) -> SessionState {
        self.holder.state.queue.lastPacketID = arrived.queue.lastPacketID
        self.append(arrived.queue)
        if self.hasSessionRow { self.shard.provisional.deleteMark(of: self.holder) }
        self.shard.forgetWill(of: self.holder)
        var state: SessionState = arrived
        state.queue = exchange(&self.holder.state.queue, with: SessionQueue())
        state.storedNumber = self.holder.state.storedNumber
        state.isConfirmationStored = self.holder.state.isConfirmationStored
        // Use the head's value, because a source that deletes sent messages forgets which messages it had inherited.
        state.provisional = self.head.state.provisional
        return state
    }

    /// Turns the pages of an interrupted migration into a session with routes. The caller must store the result.
    func keep() -> SessionState {
        self.shard.forgetWill(of: self.holder)
        self.shard.shared.routes.apply(self.holder.marked(self.head.routes))
        self.holder.lacksEarlier(self.shard.shared)
        var state: SessionState = self.holder.state
        state.history = self.head.state.history
        // The head has the last packet identifier of the whole queue. Continuing from that identifier could reuse one
        // that is in flight.
        state.queue.lastPacketID = self.lastStoredPacketID
        return state
    }

    func discard() {
        self.shard.forgetWill(of: self.holder)
        self.shard.forgetStored(self.holder, hasEnded: false)
    }

    /// Appends one message. `record` points into a page, and is valid only during the call.
    private func append(_ entry: SessionQueue.Entry, record: RecordView) {
        let holder: Session = self.holder
        var entry: SessionQueue.Entry = entry
        // Only a faulty peer sends a message in flight after a waiting one.
        if holder.state.queue.waitingCount > 0 { entry.state = .waiting }
        if let weight = self.identities?.weight, weight < TailScan.weightMax, let message = MessageRecord.read(record) {
            self.identities?.insert(MessageID(of: message, entry, shares: holder.state.shares))
        }
        if holder.state.storedNumber != 0 {
            let number: UInt64 = self.shard.numberArrival(record, behind: holder.state.queue.lastMessage)
            let joinsTail: Bool = entry.state == .waiting
            if joinsTail {
                holder.state.queue.appendToTail(&entry, storedAs: number, expiry: MessageRecord.expiry(of: record))
            } else {
                holder.state.queue.setNumber(number, of: &entry)
            }
            self.shard.store(entry, record: record, of: holder)
            self.lastStoredPacketID = entry.packetID
            if joinsTail { return }
        }
        if holder.state.queue.add(migrated: record, entry), entry.qos == .atMostOnce {
            holder.state.queue.atMostOnce += 1
        }
    }
}

@available(*, unavailable)
extension StagedQueue: Sendable {}
