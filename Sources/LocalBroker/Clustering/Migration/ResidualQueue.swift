import Logging
package import NIOCore
import Protocol
import Support
import Synchronization

/// Holds the messages that lagging peers sent to the source of a migration, and that the source must still forward to
/// the migrated session.
///
/// The messages are stored as a provisional session with the migrated session's subscriptions. This process never uses
/// the provisional session. After a restart or failover it is loaded like any other session, and a merge delivers its
/// messages.
///
/// Messages are forwarded in *chunks*, each of which is kept until it is safe elsewhere.
///
/// Owned by the link loop.
package final class ResidualQueue {
    private struct Chunk {
        var messages: SessionQueue
        var storedNumbers: [UInt64]
    }

    /// The number of the chunk with the messages that had not been forwarded when the routes were removed.
    package static let finalChunk: Int = 0
    /// How long the stored queue's expiry is postponed. The client may still be connected to the destination, so its
    /// expiry interval may not have begun.
    private static let expiryPostponedSeconds: UInt32 = 3_600

    package let clientID: String
    /// Whether to store the subscriptions even before there is a message. Set it before the session leaves.
    package var expectsBacklog: Bool = false
    package var onFinalChunk: (ResidualQueue) -> Void = { _ in }
    /// Called when no route or message is left, not even in a replica.
    package var onEnded: (ResidualQueue) -> Void = { _ in }
    private let shard: Shard
    private let cutover: MigrationCutover
    /// The provisional session that holds the messages in storage. It has no slot or routes. Nil until the real session
    /// has left, and on a node without storage.
    private var provisional: Session?
    /// The stored numbers of the messages in `cutover.residual`.
    private var residualNumbers: [UInt64] = []
    private var chunks: [Int: Chunk] = [:]
    private var hasRoutes: Bool = true

    /// The caller must retain the result until `onEnded`.
    init(of session: Session, _ cutover: MigrationCutover, shard: Shard) {
        self.clientID = session.clientID.text
        self.shard = shard
        self.cutover = cutover
        cutover.residualQueue = self
    }

    /// Whether the destination has stored the session.
    package var hasLeft: Bool { self.cutover.hasLeft }
    var isStored: Bool { (self.provisional?.state.storedNumber ?? 0) != 0 }
    var chunkMessages: Int { self.chunks.values.reduce(0) { $0 + $1.messages.waitingCount } }
    var chunkBytes: Int { self.chunks.values.reduce(0) { $0 + $1.messages.byteCount } }

    // MARK: Chunks

    package func holds(_ chunk: Int) -> Bool { self.chunks[chunk] != nil }

    /// Keeps the messages that have just been removed from `cutover.residual`, unless none has QoS 1 or 2.
    func keep(_ messages: SessionQueue, as chunk: Int) {
        var isNeeded: Bool = false
        messages.forEachUnfinished { _, _ in isNeeded = true }
        guard isNeeded else { return }
        self.chunks[chunk] = Chunk(messages: messages, storedNumbers: exchange(&self.residualNumbers, with: []))
    }

    /// Encodes a chunk's messages as records marked with the client ID, so that only the migrated session accepts them,
    /// whichever node it is on now.
    package func records(of chunk: Int) -> ByteBuffer {
        let messages: SessionQueue = self.chunks[chunk]?.messages ?? SessionQueue()
        return self.shard.delivery.records(of: messages, markedFor: ClientID(text: self.clientID))
    }

    /// Deletes a chunk that is safe elsewhere.
    package func confirm(_ chunk: Int) {
        guard let removed = self.chunks.removeValue(forKey: chunk) else { return }
        let session: UInt64 = self.provisional?.state.storedNumber ?? 0
        for number in removed.storedNumbers {
            self.shard.journal.store(.delete(.delivery(session: session, message: number)))
        }
        self.endIfEmpty()
    }

    // MARK: The migration

    /// Stores the residual queue as the session leaves. Call it before the session is deleted from storage, and in the
    /// same tick.
    func onLeaving(_ session: Session) {
        guard session.state.storedNumber != 0, session.state.expirySeconds > 0 else { return }
        let copy: Session = self.makeProvisional(of: session)
        self.provisional = copy
        let mayReceive: Bool = self.expectsBacklog && !copy.state.subscriptions.isEmpty
        guard mayReceive || !self.chunks.isEmpty || !self.cutover.residual.isEmpty else { return }
        self.storeSession(copy)
        for (number, chunk) in self.chunks.sorted(by: { $0.key < $1.key }) {
            let numbers: [UInt64] = self.storeMessages(chunk.messages, in: copy)
            self.chunks[number]?.storedNumbers = numbers
        }
        self.residualNumbers = self.storeMessages(self.cutover.residual, in: copy)
    }

    /// Stores the message being delivered, which was appended to `cutover.residual` after the session had left.
    func store(_ message: MessageView, _ entry: SessionQueue.Entry) {
        guard let copy = self.provisional else { return }
        // This also restarts the expiry interval, which a long partition may have used up.
        if self.residualNumbers.isEmpty { self.storeSession(copy) }
        var entry: SessionQueue.Entry = entry
        let number: UInt64 = self.shard.delivery.storedNumber(of: message, for: copy)
        copy.state.queue.setNumber(number, of: &entry)
        self.residualNumbers.append(number)
        self.shard.journal.store(
            .enqueue(Stored.Delivery(entry, copy), record: self.shard.delivery.storedRecord(of: message))
        )
    }

    func onRoutesRemoved() {
        self.hasRoutes = false
        let messages: SessionQueue = exchange(&self.cutover.residual, with: SessionQueue())
        self.keep(messages, as: Self.finalChunk)
        if self.holds(Self.finalChunk) { self.onFinalChunk(self) } else { self.endIfEmpty() }
    }

    /// Discards the chunks after the migration was rolled back, because the session has all their messages.
    func cancel() {
        self.chunks = [:]
        self.onEnded(self)
    }

    /// Deletes the stored queue because the client has started a new session here, which must not inherit the messages
    /// after a restart or failover.
    package func deleteStored() {
        guard let copy = self.provisional.take() else { return }
        var numbers: [UInt64] = exchange(&self.residualNumbers, with: [])
        for (number, chunk) in self.chunks {
            numbers += chunk.storedNumbers
            self.chunks[number]?.storedNumbers = []
        }
        for number in numbers.sorted() {
            self.shard.journal.store(.delete(.delivery(session: copy.state.storedNumber, message: number)))
        }
        self.shard.forgetStored(copy, hasEnded: false)
    }

    private func endIfEmpty() {
        guard !self.hasRoutes, self.chunks.isEmpty else { return }
        guard self.isStored, let copy = self.provisional.take() else { return self.onEnded(self) }
        self.shard.forgetStored(copy, hasEnded: false)
        self.shard.journal.whenStored { [weak self] in
            if let self { self.onEnded(self) }
        }
    }

    // MARK: Storage

    /// Creates the provisional session that stores the messages. Its `original` is a state from which the migrated
    /// session descends. A merge therefore restores none of the provisional session's subscriptions, and the
    /// provisional session ends if the migrated one has ended.
    private func makeProvisional(of session: Session) -> Session {
        let latest: SessionHome = SessionHome(
            node: self.shard.shared.nodeEpoch.load(ordering: .relaxed),
            number: session.state.storedNumber,
            batch: .max
        )
        let home: SessionHome = session.state.ledger?.homes.last(where: { latest.includes($0) }) ?? latest
        let copy: Session = Session(
            clientID: session.clientID,
            slot: .max,
            location: session.location,
            SessionLifecycle(.departing)
        )
        copy.state.userName = session.state.userName
        copy.state.expirySeconds = session.state.expirySeconds
        for (filter, held) in session.state.subscriptions where !filter.isShared {
            copy.state.subscriptions[filter] = held
        }
        copy.state.provisional = ProvisionalSession(
            original: session.state.provisional?.original ?? home,
            expiryPostponedSeconds: Self.expiryPostponedSeconds,
            isResidualQueue: true
        )
        return copy
    }

    private func storeSession(_ copy: Session) {
        let isNew: Bool = copy.state.storedNumber == 0
        self.shard.storeSession(copy, disconnectedAt: self.shard.nowMilliseconds)
        guard isNew else { return }
        for (filter, held) in copy.state.subscriptions {
            self.shard.storeSubscription(filter.bytes, held, of: copy, retainedFrom: nil)
        }
        self.shard.logger.debug("residual queue stored", metadata: ["client": "\(self.clientID.logged)"])
    }

    /// - Returns: the numbers under which the messages are stored.
    private func storeMessages(_ messages: SessionQueue, in copy: Session) -> [UInt64] {
        var numbers: [UInt64] = []
        messages.forEachUnfinished { entry, record in
            var entry: SessionQueue.Entry = entry
            let number: UInt64 = self.shard.number(record, behind: copy.state.queue.lastMessage)
            copy.state.queue.setNumber(number, of: &entry)
            numbers.append(number)
            self.shard.store(entry, record: record, of: copy)
        }
        return numbers
    }
}

@available(*, unavailable)
extension ResidualQueue: Sendable {}
