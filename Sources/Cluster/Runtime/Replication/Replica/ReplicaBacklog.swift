import DequeModule
import DunlinClusterCore
import LocalBroker
import NIOCore

/// One primary's batches that are not on disk yet, and which of them have been confirmed anyway.
///
/// A memory card may stall for seconds, and the primary's clients must not wait for that. A replica has to survive the
/// failure of its primary, not of this process, so a batch in this node's memory is safe enough to confirm. This type
/// is a value without I/O or clock.
struct ReplicaBacklog: Sendable {
    private struct Entry: Sendable {
        let number: UInt64
        let batch: ReplicaReceiver.Batch
        let bytes: Int
        let since: NIODeadline
        let isOfCompleteReplica: Bool
        /// The clients whose sessions the batch stores, hashed as in `ClientIndex`.
        let clients: [UInt64]
    }

    /// A disk that takes longer than this has stalled.
    static let stallTimeout = TimeAmount.milliseconds(20)
    /// How many bytes may be confirmed without being written. Beyond that, the primary slows to the disk's pace or
    /// stops replicating to this node.
    static let bytesMax = 8 << 20
    /// The approximate memory use of a change, without its message.
    private static let changeBytes = 128

    private var confirmed = Deque<Entry>()
    private var confirmedBytes = 0
    private var unconfirmed = Deque<Entry>()
    /// How often each client occurs in the entries.
    private var counts: [UInt64: Int] = [:]
    private var lastNumber: UInt64 = 0

    /// When the oldest batch arrived; nil if there is none.
    var since: NIODeadline? { (self.confirmed.first ?? self.unconfirmed.first)?.since }

    /// The last batch that is confirmed and not written.
    var lastConfirmed: UInt64? { self.confirmed.last?.batch.position.batch }

    /// When to call `takeLate`.
    var nextDue: NIODeadline? {
        guard self.unconfirmed.first?.isOfCompleteReplica == true, self.confirmedBytes < Self.bytesMax else {
            return nil
        }
        return self.since.map { $0 + Self.stallTimeout }
    }

    /// - Parameter isOfCompleteReplica: the replica is complete. Only then do clients wait for the batch.
    /// - Returns: the batch's number for `onWritten`.
    mutating func add(_ batch: ReplicaReceiver.Batch, isOfCompleteReplica: Bool, now: NIODeadline) -> UInt64 {
        var bytes = (batch.changes.count + 1) * Self.changeBytes
        var clients: [UInt64] = []
        for change in batch.changes {
            switch change {
            case .put(.message(let message)): bytes += message.record.count
            case .put(.session(let session)) where isOfCompleteReplica:
                clients.append(StableHash.hash(session.clientID))
            default: break
            }
        }
        for client in clients { self.counts[client, default: 0] += 1 }
        self.lastNumber += 1
        self.unconfirmed.append(
            Entry(
                number: self.lastNumber,
                batch: batch,
                bytes: bytes,
                since: now,
                isOfCompleteReplica: isOfCompleteReplica,
                clients: clients
            )
        )
        return self.lastNumber
    }

    /// Marks the overdue batches as confirmed although they are not written, and returns the last of them.
    mutating func takeLate(now: NIODeadline) -> ReplicaReceiver.Batch? {
        var last: ReplicaReceiver.Batch?
        while let due = self.nextDue, due <= now, let entry = self.unconfirmed.popFirst() {
            self.confirmed.append(entry)
            self.confirmedBytes += entry.bytes
            last = entry.batch
        }
        return last
    }

    /// The store has finished all batches up to this one.
    ///
    /// - Returns: whether this batch had already been confirmed to the primary.
    @discardableResult
    mutating func onWritten(_ number: UInt64) -> Bool {
        var wasConfirmed = false
        while let entry = self.confirmed.first, entry.number <= number {
            _ = self.confirmed.popFirst()
            self.confirmedBytes -= entry.bytes
            self.forgetClients(of: entry)
            wasConfirmed = entry.number == number
        }
        while let entry = self.unconfirmed.first, entry.number <= number {
            _ = self.unconfirmed.popFirst()
            self.forgetClients(of: entry)
        }
        return wasConfirmed
    }

    /// Whether an unwritten batch contains a session for the client.
    func hasSession(of client: UInt64) -> Bool { self.counts[client] != nil }

    /// The hashes of all clients that have sessions in unwritten batches.
    var clients: some Sequence<UInt64> { self.counts.keys }

    private mutating func forgetClients(of entry: Entry) {
        for client in entry.clients {
            let count = (self.counts[client] ?? 1) - 1
            self.counts[client] = count > 0 ? count : nil
        }
    }
}
