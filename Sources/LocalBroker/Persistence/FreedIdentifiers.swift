import NIOCore
import Synchronization

/// Records the replication batch in which each QoS 2 packet identifier of a client last became free, as seen by a
/// replica.
///
/// If the primary fails, a client may retransmit a message. A message that other nodes received with the same
/// identifier before the identifier last became free is not the original of that retransmission.
package struct FreedIdentifiers: Sendable {
    static let countMax = 65_536
    /// How many freed identifiers a session keeps after a failover.
    fileprivate static let countOfSession = 1_000

    private struct Event {
        var session: UInt64
        var packetID: UInt16
        var batch: UInt64
    }

    fileprivate struct Receipt: Sendable {
        /// The batch that stored the receipt.
        var batch: UInt64
        /// The batch since which the receipt's packet identifier has been used for no other message.
        var since: UInt64
    }

    /// The stored receipts, by session and packet identifier. They stay valid when a session is written again because
    /// its client has disconnected or reconnected.
    private var receipts: [UInt64: [UInt16: Receipt]] = [:]
    /// The batch in which each packet identifier last became free, by session. The entry for `Shard.confirmationID` is
    /// the batch of the session's last write.
    private var batches: [UInt64: [UInt16: UInt64]] = [:]
    /// The events in `batches`, oldest first. Obsolete events remain until the count reaches `compactionCount`.
    private var order = CircularBuffer<Event>()
    private var compactionCount: Int = 0
    /// Identifiers that became free in this batch or earlier are not known.
    private var unknownThrough: UInt64

    /// - Parameter batch: identifiers that became free in this batch or earlier are not known; `.max` if none are
    ///   known.
    package init(after batch: UInt64) {
        self.unknownThrough = batch
    }

    /// - Parameter batch: the batch that contains the change.
    package mutating func note(_ change: StorageChange, in batch: UInt64) {
        switch change {
        case .put(.receipt(let receipt)):
            let freed: UInt64 = self.batches[receipt.session]?[receipt.packetID] ?? 0
            let written: UInt64 = self.batches[receipt.session]?[Shard.confirmationID] ?? 0
            let since: UInt64 = max(freed, written, self.unknownThrough)
            self.receipts[receipt.session, default: [:]][receipt.packetID] = Receipt(batch: batch, since: since)
        case .delete(.session(let session)), .deleteSession(let session):
            self.receipts[session] = nil
            self.batches[session] = nil
        case .delete(.receipt(let session, let packetID)):
            self.receipts[session]?[packetID] = nil
            if self.receipts[session]?.isEmpty == true { self.receipts[session] = nil }
            self.note(Event(session: session, packetID: packetID, batch: batch))
        case .put(.session(let session)):
            // The session may have been at another node in the meantime, and used the same identifiers there.
            self.note(Event(session: session.number, packetID: Shard.confirmationID, batch: batch))
            // Receipts in the same batch may have migrated here with the session.
            if let receipts = self.receipts[session.number] {
                let earlier: [UInt16: Receipt] = receipts.filter { $0.value.batch < batch }
                self.receipts[session.number] = earlier
            }
        default: break
        }
    }

    private mutating func note(_ event: Event) {
        self.batches[event.session, default: [:]][event.packetID] = event.batch
        self.order.append(event)
        if self.order.count >= self.compactionCount {
            self.order = CircularBuffer(self.order.filter(self.isCurrent))
            self.compactionCount = 2 * self.order.count + 64
        }
        guard self.order.count > Self.countMax, let oldest = self.order.popFirst(), self.isCurrent(oldest) else {
            return
        }
        self.unknownThrough = max(self.unknownThrough, oldest.batch)
        self.batches[oldest.session]?[oldest.packetID] = nil
        if self.batches[oldest.session]?.isEmpty == true { self.batches[oldest.session] = nil }
    }

    private func isCurrent(_ event: Event) -> Bool { self.batches[event.session]?[event.packetID] == event.batch }

    /// Returns, for each session, the data by which its client's retransmissions are recognized.
    ///
    /// - Parameter node: the boot epoch of the failed primary.
    package func failedPrimaries(_ node: UInt64) -> FailedPrimaries {
        let sessions: [UInt64: FailedPrimary] = self.batches.mapValues { batches in
            let messages: [FailedPrimary.Message] = batches.filter { $0.key != Shard.confirmationID }.map {
                FailedPrimary.Message(packetID: $0.key, batch: $0.value)
            }
            let written: UInt64 = batches[Shard.confirmationID] ?? 0
            return FailedPrimary(node: node, batch: max(written, self.unknownThrough), messages: messages)
        }
        let tables = FailedPrimaries.Tables(sessions: sessions, receipts: self.receipts)
        return FailedPrimaries(node: node, batch: self.unknownThrough, tables: tables)
    }
}

/// What a replica knows about the QoS 2 packet identifiers of all sessions when its primary fails. Each recovered
/// session gets its part as a `FailedPrimary`, by which it recognizes its client's retransmissions.
package final class FailedPrimaries: Sendable {
    fileprivate struct Tables: Sendable {
        var sessions: [UInt64: FailedPrimary] = [:]
        var receipts: [UInt64: [UInt16: FreedIdentifiers.Receipt]] = [:]
    }

    private let tables: Mutex<Tables>
    private let other: FailedPrimary

    /// The boot epoch of the failed node.
    var node: UInt64 { self.other.node }

    fileprivate init(node: UInt64, batch: UInt64, tables: Tables) {
        self.tables = Mutex(tables)
        self.other = FailedPrimary(node: node, batch: batch, messages: [])
    }

    /// Frees the data of all sessions, once each has received its part. Only `node` may be used afterwards.
    func releaseSessions() {
        self.tables.withLock { $0 = Tables() }
    }

    /// - Parameter replicated: the packet identifiers of the messages that the replica has.
    func failedPrimary(of session: UInt64, replicated: [UInt16]) -> FailedPrimary {
        let tables: Tables = self.tables.withLock { $0 }
        var primary = tables.sessions[session] ?? self.other
        let latest = primary.messages.sorted { $0.batch > $1.batch }
        let known = Dictionary(latest.map { ($0.packetID, $0.batch) }) { max($0, $1) }
        // Keep only the most recently freed identifiers. One that became free long ago can be treated like one that was
        // never used.
        if latest.count > FreedIdentifiers.countOfSession {
            primary.batch = max(primary.batch, latest[FreedIdentifiers.countOfSession].batch)
        }
        let replicatedMessages = replicated.map { packetID in
            let batch = max(known[packetID] ?? 0, tables.sessions[session]?.batch ?? self.other.batch)
            let since: UInt64 = tables.receipts[session]?[packetID]?.since ?? batch
            return FailedPrimary.Message(packetID: packetID, batch: since, isReplicated: true)
        }
        let taken = Set(replicated)
        let freed = latest.prefix(FreedIdentifiers.countOfSession).filter {
            $0.batch > primary.batch && !taken.contains($0.packetID)
        }
        return FailedPrimary(node: primary.node, batch: primary.batch, messages: replicatedMessages + freed)
    }
}
