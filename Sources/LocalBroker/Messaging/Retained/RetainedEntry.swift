/// The last retained message of a topic, or its tombstone. Immutable: a new message makes a new entry, so entries are
/// handed out without copies and read without the store's lock.
///
/// The record does not contain the expiry: all nodes must have equal records, but each has its own clock for expiry.
/// The record's `RetainedPublisher` is ignored when records are compared.
package final class RetainedEntry: Sendable {
    /// The topic and the record in one allocation.
    private let storage: [UInt8]
    package let stamp: HybridTimestamp
    private let expiry: UInt64
    /// Hash of the topic, equal on all nodes.
    let topicHash: UInt64
    /// The entry's contribution to the digest of its bucket.
    let digest: UInt64
    /// The epoch of the connection that published the value; 0 unless that connection was to this process. The epoch is
    /// neither stored nor sent to peers.
    private let writerEpoch: UInt64
    // The remaining properties share one word, so that an entry fits an allocation of 80 bytes.
    private let writerClient: UInt32
    private let topicLength: UInt16
    /// The topic was cleared, or its message has expired. Then the record is empty.
    package let isTombstone: Bool
    /// Whether this is a tombstone that is kept beyond its lifetime because a cluster member is absent. It adds nothing
    /// to the digests, so this node's digests still match those of nodes that have removed the tombstone.
    let isDormant: Bool

    private var topicCount: Int { Int(self.topicLength) }

    /// The digest bucket of its topic.
    package var bucket: Int { Int(self.topicHash >> 56) }

    /// - Parameters:
    ///   - record: the message record, without an expiry; ignored for tombstones.
    ///   - expiryMilliseconds: when the message expires, or the tombstone is forgotten, by the broker's clock; `nil`:
    ///     never.
    init(
        topic: UnsafeRawBufferPointer,
        topicHash: UInt64,
        record: UnsafeRawBufferPointer,
        stamp: HybridTimestamp,
        expiryMilliseconds: UInt64?,
        isTombstone: Bool,
        isDormant: Bool = false,
        writer: AcceptedConnection? = nil
    ) {
        let count = topic.count + (isTombstone ? 0 : record.count)
        self.storage = [UInt8](unsafeUninitializedCapacity: count) { buffer, initializedCount in
            let bytes = UnsafeMutableRawBufferPointer(buffer)
            bytes.copyMemory(from: topic)
            if !isTombstone {
                UnsafeMutableRawBufferPointer(rebasing: bytes[topic.count...]).copyMemory(from: record)
            }
            initializedCount = count
        }
        self.topicLength = UInt16(clamping: topic.count)
        self.stamp = stamp
        self.expiry = expiryMilliseconds ?? .max
        self.topicHash = topicHash
        // Tombstones with the same stamp are equal, whether a publish or an expiry made them.
        let content = isTombstone ? 0 : MessageRecord.withoutOrigin(record) { StableHash.hash($0) }
        let version = StableHash.combine(topicHash, stamp.rawValue)
        self.digest = isDormant ? 0 : StableHash.combine(version, content)
        self.isDormant = isDormant
        self.isTombstone = isTombstone
        self.writerEpoch = writer?.epoch ?? 0
        self.writerClient = UInt32(truncatingIfNeeded: writer?.client ?? 0)
    }

    /// The connection that published the value, if it belongs to the same client as `connection` and began later.
    func writer(after connection: AcceptedConnection) -> AcceptedConnection? {
        guard self.writerEpoch > connection.epoch, self.writerClient == UInt32(truncatingIfNeeded: connection.client)
        else { return nil }
        return AcceptedConnection(client: connection.client, epoch: self.writerEpoch)
    }

    /// Whether a connection to this process published the value. Connections without an epoch are not recorded.
    var isLocal: Bool { self.writerEpoch != 0 }

    /// Whether the value was published to this process by the client of `connection`, over any of its connections.
    func isWritten(by connection: AcceptedConnection) -> Bool {
        self.isLocal && self.writerClient == UInt32(truncatingIfNeeded: connection.client)
    }

    /// Makes the tombstone that replaces the entry when it expires.
    ///
    /// - Parameter end: when the tombstone is forgotten.
    func makeTombstone(until end: UInt64, isDormant: Bool = false) -> RetainedEntry {
        self.withTopic { topic in
            RetainedEntry(
                topic: topic,
                topicHash: self.topicHash,
                record: UnsafeRawBufferPointer(start: nil, count: 0),
                stamp: self.stamp,
                expiryMilliseconds: end,
                isTombstone: true,
                isDormant: isDormant
            )
        }
    }

    /// When the message expires, or the tombstone is forgotten, by the broker's clock; `nil`: never.
    package var expiryMilliseconds: UInt64? { self.expiry == .max ? nil : self.expiry }

    package var topic: [UInt8] { [UInt8](self.storage[..<self.topicCount]) }

    /// Bytes of the message record; 0 for tombstones.
    package var recordCount: Int { self.storage.count - self.topicCount }

    package func withTopic<Result, Failure: Error>(
        _ body: (UnsafeRawBufferPointer) throws(Failure) -> Result
    ) throws(Failure) -> Result {
        try self.withStorage { storage throws(Failure) in
            try body(UnsafeRawBufferPointer(rebasing: storage[..<self.topicCount]))
        }
    }

    /// The message record as it was handed in; empty for tombstones.
    package func withRecord<Result, Failure: Error>(
        _ body: (UnsafeRawBufferPointer) throws(Failure) -> Result
    ) throws(Failure) -> Result {
        try self.withStorage { storage throws(Failure) in
            try body(UnsafeRawBufferPointer(rebasing: storage[self.topicCount...]))
        }
    }

    /// Calls `body` with the message and its expiry. A large payload is shared with the store instead of being copied.
    func withMessage<Result>(_ body: (MessageView) -> Result) -> Result {
        self.withRecord { (record: UnsafeRawBufferPointer) -> Result in
            guard var message: MessageView = MessageRecord.read(record) else {
                preconditionFailure("the store holds only records that were readable when they came")
            }
            message.expiry = self.expiryMilliseconds ?? 0
            guard message.bodyCount >= SharedPayload.bytesMin else { return body(message) }
            let size: Int = MessageRecord.body(of: record, message).count
            let payload: SharedPayload = SharedPayload(last: size, of: self.storage, isBorrowed: true)
            defer { withExtendedLifetime(payload) {} }
            message.setBody(payload)
            return body(message)
        }
    }

    /// Calls `body` with the record minus its origin field. In that form, the record is the same on all nodes.
    func withComparedRecord<Result>(_ body: (UnsafeRawBufferPointer) -> Result) -> Result {
        self.withRecord { MessageRecord.withoutOrigin($0, body) }
    }

    private func withStorage<Result, Failure: Error>(
        _ body: (UnsafeRawBufferPointer) throws(Failure) -> Result
    ) throws(Failure) -> Result {
        try self.storage.withUnsafeBufferPointer { buffer throws(Failure) in
            try body(UnsafeRawBufferPointer(buffer))
        }
    }

    /// Bytes that count towards the limit.
    var bytes: Int { self.storage.count }

    func isExpired(nowMilliseconds: UInt64) -> Bool {
        self.expiry <= nowMilliseconds
    }
}

extension RetainedEntry {
    /// Whether the message is a will. In the retained store, only wills have a `PublicationTime`.
    var isWill: Bool { self.withRecord { MessageRecord.read($0).flatMap(PublicationTime.of) != nil } }

    var publicationTime: UInt64 {
        self.withRecord { MessageRecord.read($0).flatMap(PublicationTime.of) } ?? self.stamp.milliseconds
    }
}
