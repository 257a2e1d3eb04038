import Synchronization

/// A payload that is held once, however many queues and connections refer to it. It is immutable, and is freed with its
/// last reference. It is the *body* of a `MessageRecord`: the payload with the topic and the MQTT 5 properties, which
/// can be large too. A receiver whose topic or properties differ shares only the payload itself (`suffix`).
///
/// A small payload is cheaper to copy than to share, so it stays inside its record. A large one is shared from the
/// place where it begins to have several holders:
///
/// | source | how it is shared |
/// |---|---|
/// | A live message | Each shard copies it once (`MessageView.sharePayload`). |
/// | A retained message | The payload refers to the store's own bytes (`RetainedEntry.withMessage`). |
/// | A queue in storage | A read first looks for a payload that is still in use (`StoredPayloads`). |
/// | A migrating session or a failover replay | Equal payloads are found by their contents (`equal(to:)`). |
/// | A promoted replica's session | Its host borrows the payload (`PayloadLoans`). |
///
/// A `MessageView` carries the payload's owner along with its pointers. A queue then keeps only the record's head
/// (`RecordBuffer`), and a connection only the packet's header (`SendParts`). Deliveries that share a payload also share
/// their row in storage where they can (`RecentRecords`).
///
/// The compiler cannot check `Sendable` because of the pointer `bytes`. All properties are constants, and nothing
/// writes through the pointer.
final class SharedPayload: @unchecked Sendable {
    /// Payloads of this size are always shared. A copy of a smaller one costs less than the connection that needs it.
    static let bytesMin: Int = 4096
    /// A smaller payload is shared if its copies would total this much, as they can for thousands of offline sessions.
    private static let copiedBytesMax: Int = 256 << 10
    /// A reference takes about this much memory in a queue.
    private static let referenceBytes: Int = 256

    /// The payloads of `equal(to:)`, by their hashes. The table belongs to the process, so that promoted replicas use
    /// it too.
    private static let known: Mutex<WeakTable<UInt64, SharedPayload, Void>> = Mutex(WeakTable())

    private let storage: [UInt8]
    /// Points into `storage`. An array's heap buffer stays in place, and unchanged, for as long as a constant refers to
    /// it.
    let bytes: UnsafeRawBufferPointer
    /// Whether the bytes are part of a retained message, and so take no memory of their own.
    let isBorrowed: Bool

    /// Refers to the last `count` bytes of an array without copying them.
    init(last count: Int, of storage: [UInt8], isBorrowed: Bool = false) {
        (self.storage, self.isBorrowed) = (storage, isBorrowed)
        self.bytes = self.storage.withUnsafeBytes { UnsafeRawBufferPointer(rebasing: $0.suffix(count)) }
    }

    convenience init(copying message: MessageView) {
        let size: Int = MessageRecord.bodySize(of: message)
        // `writeBody` initializes exactly `size` bytes.
        let storage: [UInt8] = [UInt8](unsafeUninitializedCapacity: size) { target, count in
            MessageRecord.writeBody(of: message, to: UnsafeMutableRawBufferPointer(target), at: 0)
            count = size
        }
        self.init(last: size, of: storage)
    }

    var count: Int { self.bytes.count }
    /// An address that identifies the bytes, and that a `suffix` has too.
    var end: UnsafeRawPointer? { self.bytes.baseAddress.map { $0 + self.count } }

    /// Whether a part of a message points into these bytes.
    func contains(_ part: UnsafeRawBufferPointer) -> Bool {
        guard let start = self.bytes.baseAddress, let other = part.baseAddress else { return false }
        return other >= start && other + part.count <= start + self.count
    }

    /// The last bytes, without a copy.
    func suffix(_ count: Int) -> SharedPayload {
        count == self.count ? self : SharedPayload(last: count, of: self.storage, isBorrowed: self.isBorrowed)
    }

    @inline(__always)
    static func isWorthSharing(bytes: Int, receivers: @autoclosure () -> Int) -> Bool {
        bytes >= Self.referenceBytes && (bytes >= Self.bytesMin || bytes * receivers() >= Self.copiedBytesMax)
    }

    /// Returns the payload that an earlier call returned for these contents if it is still in use, and otherwise a copy.
    static func equal(to bytes: UnsafeRawBufferPointer) -> SharedPayload {
        let hash: UInt64 = StableHash.hash(bytes)
        if let found: SharedPayload = Self.known.withLock({ $0[hash]?.object }), found.bytes.hasSameBytes(as: bytes) {
            return found
        }
        let payload: SharedPayload = SharedPayload(last: bytes.count, of: [UInt8](bytes))
        Self.known.withLock { $0.insert(payload, (), for: hash) }
        return payload
    }
}
