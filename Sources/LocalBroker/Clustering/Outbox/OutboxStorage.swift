package import NIOCore
import Protocol

/// The outbox's rows in the broker's storage. A segment has the rows of a session, so it is replicated like one.
///
/// Confined to the link loop.
package struct OutboxStorage {
    private let shard: Shard

    package init(of broker: Broker) {
        self.init(on: broker.linkShard)
    }

    init(on linkShard: Shard) {
        self.shard = linkShard
    }

    package var isPromotedReplica: Bool { self.shard.shared.configuration.promotion != nil }

    /// Whether this is a node with storage that outlives its process.
    package var isDurable: Bool {
        self.shard.shared.storage != nil && self.shard.shared.configuration.showsStorage && !self.isPromotedReplica
    }

    package var isFull: Bool { self.shard.shared.storage?.space?.isFull == true }

    package var freeBytes: Int { self.shard.shared.volume?.free ?? .max }

    /// Returns the outbox that was loaded with the sessions. Later calls return nil.
    package func takeLoaded() -> StoredOutbox? { self.shard.loadedOutbox.take() }

    /// Sets whether the outbox is storing a peer's messages. While it is, messages for the peer's persistent sessions
    /// are refused if the disk is full.
    package func setStoring(_ isStoring: Bool, for peer: PeerSlot) {
        self.shard.shared.outboxPeers.set(peer, isStoring)
    }

    package func whenStored(_ body: @escaping () -> Void) { self.shard.journal.whenStored(body) }

    /// Calls `body` after an attempt to store everything so far, even if it fails.
    package func afterWrite(_ body: @escaping () -> Void) { self.shard.journal.afterStorage(ifNeeded: true, body) }

    /// Stores or deletes a value that is not replicated.
    package func set(_ name: String, to value: String?) {
        let key: String = StoredOutbox.settingPrefix + name
        self.shard.journal.store(
            value.map { .put(.setting(Stored.Setting(name: key, value: $0))) } ?? .delete(.setting(key))
        )
    }

    package func makeSegmentNumber() -> UInt64 { self.shard.shared.makeSessionNumber() }

    /// Creates a segment or changes its label.
    package func setLabel(_ label: String, of segment: UInt64) {
        let header = Stored.Session(
            number: segment,
            clientID: "\(StoredOutbox.clientPrefix)\(self.shard.shared.firstStream)/\(segment)",
            userName: label,
            expirySeconds: .max,
            disconnectedAt: 1
        )
        self.shard.journal.store(.put(.session(header)))
    }

    package func append(_ records: ByteBuffer, to segment: UInt64) {
        var record = ByteBuffer()
        OutboxRecords.forEach(in: records) { message in
            record.clear()
            MessageRecord.append(message, qos: message.qos, to: &record, keepsOrigin: true)
            let delivery = Stored.Delivery(
                session: segment,
                message: self.shard.journal.nextMessage(behind: 0),
                qos: message.qos.rawValue,
                packetID: 1,
                isReceived: false,
                retain: false,
                share: 0,
                identifier: 0,
                size: UInt32(record.readableBytes)
            )
            self.shard.journal.store(.enqueue(delivery, record: [UInt8](buffer: record)))
        }
    }

    package func delete(_ segment: UInt64) { self.shard.journal.store(.endSession(segment, tailAfter: 0)) }

    /// Reads a segment of `count` records. Those that are missing or malformed are left out.
    package func read(_ segment: UInt64, count: Int, _ done: @escaping (ByteBuffer) -> Void) {
        self.read(segment, count: count, after: 0, appendingTo: ByteBuffer(), done)
    }

    private func read(
        _ segment: UInt64,
        count: Int,
        after: UInt64,
        appendingTo earlier: ByteBuffer,
        _ done: @escaping (ByteBuffer) -> Void
    ) {
        guard count > 0 else { return done(earlier) }
        let onPage: ([StoredMessage]) -> Void = { page in
            guard let last: UInt64 = page.last?.delivery.message else { return done(earlier) }
            var records: ByteBuffer = earlier
            for stored in page {
                // The record is copied before the closure returns.
                stored.record.withUnsafeBytes { bytes in
                    guard let message: MessageView = MessageRecord.read(bytes) else { return }
                    MessageRecord.appendWithLength(message, qos: message.qos, to: &records)
                }
            }
            self.read(segment, count: count - page.count, after: last, appendingTo: records, done)
        }
        let bound = NIOLoopBound(onPage, eventLoop: self.shard.eventLoop)
        let mailbox: ShardMailbox = self.shard.shared.mailboxes[self.shard.index]
        self.shard.journal.read(
            TailRead(session: segment, after: after, countMax: count, bytesMax: .max, includesPostponed: true) { page in
                mailbox.post(.command { _ in bound.value(page) })
            }
        )
    }
}

@available(*, unavailable)
extension OutboxStorage: Sendable {}
