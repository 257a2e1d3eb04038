import NIOCore
import Protocol

/// The records of a queue, in the order of their arrival. A record is identified by its *offset*, which stays valid
/// when older records are removed.
///
/// All records are in one byte buffer, except for their shared payloads. Those are in a list that is ordered by offset
/// too, so both are released from the head, or cut at the end, together.
struct RecordBuffer: Sendable {
    private struct Reference: Sendable {
        let offset: UInt64
        let payload: SharedPayload
        /// The total size of the earlier payloads, including those that have been removed.
        let bytesBefore: Int
    }

    private var bytes: ByteBuffer = ByteBuffer()
    /// The offset of the first readable byte.
    private var base: UInt64 = 0
    /// Nil instead of empty.
    @OnDemand private var references: CircularBuffer<Reference>?

    init() {}

    /// An empty buffer for a copy of some of the records of another.
    init(replacing other: RecordBuffer, recordBytes: Int) {
        self.bytes = ByteBufferAllocator().buffer(capacity: min(recordBytes, other.inlineCount))
        self.base = other.base
    }

    /// The offset of the next record.
    @inline(__always)
    var end: UInt64 { self.base + UInt64(self.bytes.readableBytes) }
    /// The size of the records without their shared payloads.
    var inlineCount: Int { self.bytes.readableBytes }
    var capacity: Int { self.bytes.storageCapacity }
    /// The size of all records.
    var count: Int { self.count(from: self.base) }

    /// The size of the records from this offset on.
    func count(from offset: UInt64) -> Int {
        let shared: Int? = self._references.read { references in
            guard let first = references.dropFirst(Self.position(of: offset, in: references)).first,
                let last = references.last
            else { return 0 }
            return last.bytesBefore + last.payload.count - first.bytesBefore
        }
        return Int(self.end - offset) + (shared ?? 0)
    }

    /// - Parameter length: the size of the whole record.
    @inline(__always)
    func withRecord<Result>(at offset: UInt64, length: Int, _ body: (RecordView) -> Result) -> Result {
        let start: Int = Int(offset - self.base)
        guard self._references.isAllocated, let payload: SharedPayload = self.payload(at: offset) else {
            return self.bytes.withUnsafeReadableBytes {
                body(RecordView(UnsafeRawBufferPointer(rebasing: $0[start..<(start + length)])))
            }
        }
        defer { withExtendedLifetime(payload) {} }
        let end: Int = start + length - payload.count
        return self.bytes.withUnsafeReadableBytes {
            body(RecordView(UnsafeRawBufferPointer(rebasing: $0[start..<end]), payload: payload))
        }
    }

    @inline(never)
    private func payload(at offset: UInt64) -> SharedPayload? {
        self._references.read { (references: CircularBuffer<Reference>) -> SharedPayload? in
            let found: Reference? = references.dropFirst(Self.position(of: offset, in: references)).first
            return found?.offset == offset ? found?.payload : nil
        } ?? nil
    }

    /// How many references precede an offset.
    private static func position(of offset: UInt64, in references: CircularBuffer<Reference>) -> Int {
        SortedList<UInt64>.partition(0..<references.count) { references[offset: $0].offset < offset }
    }

    /// Whether the buffer has all of a record, including any shared payload.
    func hasRecord(at offset: UInt64, length: Int) -> Bool {
        offset >= self.base && offset + UInt64(max(0, length - (self.payload(at: offset)?.count ?? 0))) <= self.end
    }

    /// A reference without a record would keep its payload in memory.
    var violatedInvariant: String? {
        guard let offsets: [UInt64] = self.references?.map(\.offset) else { return nil }
        let isOrdered: Bool = zip(offsets, offsets.dropFirst() + [self.end]).allSatisfy { $0 < $1 }
        return isOrdered && offsets.first ?? 0 >= self.base && !offsets.isEmpty ? nil : "a shared payload has no record"
    }

    // MARK: Adding

    mutating func reserveCapacity(_ bytes: Int) { self.bytes.reserveCapacity(bytes) }

    /// - Returns: the size of the whole record.
    @inline(__always)
    mutating func append(_ message: MessageView, qos: QoS, keepsOrigin: Bool) -> Int {
        guard message.sharedPayload == nil else {
            return self.appendShared(message, qos: qos, keepsOrigin: keepsOrigin)
        }
        let start: Int = self.bytes.readableBytes
        MessageRecord.append(message, qos: qos, to: &self.bytes, keepsOrigin: keepsOrigin)
        return self.bytes.readableBytes - start
    }

    @inline(never)
    private mutating func appendShared(_ message: MessageView, qos: QoS, keepsOrigin: Bool) -> Int {
        let offset: UInt64 = self.end
        let shared = MessageRecord.appendHead(of: message, qos: qos, to: &self.bytes, keepsOrigin: keepsOrigin)
        if let shared { self.addReference(to: shared, at: offset) }
        return MessageRecord.size(of: message, keepsOrigin: keepsOrigin)
    }

    mutating func append(_ record: RecordView) {
        if let payload: SharedPayload = record.payload { self.addReference(to: payload, at: self.end) }
        self.bytes.writeBytes(record.head)
    }

    private mutating func addReference(to payload: SharedPayload, at offset: UInt64) {
        if !self._references.isAllocated { self.references = CircularBuffer(initialCapacity: 2) }
        self._references.modify { references in
            let before: Int = references.last.map { $0.bytesBefore + $0.payload.count } ?? 0
            references.append(Reference(offset: offset, payload: payload, bytesBefore: before))
        }
    }

    // MARK: Removing

    @inline(__always)
    mutating func remove(before offset: UInt64) {
        let released: Int = Int(offset - self.base)
        guard released > 0 else { return }
        self.bytes.moveReaderIndex(forwardBy: released)
        self.base = offset
        if self.bytes.readerIndex > 4096, self.bytes.readerIndex > self.bytes.readableBytes {
            self.bytes.discardReadBytes()
        }
        if self._references.isAllocated { self.trimReferences() }
    }

    mutating func remove(from offset: UInt64) {
        self.bytes.moveWriterIndex(to: self.bytes.readerIndex + Int(offset - self.base))
        if self._references.isAllocated { self.trimReferences() }
    }

    @inline(__always)
    mutating func removeAll(keepingCapacityUpTo capacityMax: Int) {
        self.base = self.end
        if self.bytes.storageCapacity > capacityMax {
            self.bytes = ByteBuffer()
        } else if self.bytes.writerIndex > 0 {
            self.bytes.clear()
        }
        if self._references.isAllocated { self.trimReferences() }
    }

    /// Releases the payloads of the records that have been removed.
    @inline(never)
    private mutating func trimReferences() {
        let offsets: Range<UInt64> = self.base..<self.end
        let isEmpty: Bool? = self._references.modify { references in
            while let first = references.first, !offsets.contains(first.offset) { references.removeFirst() }
            while let last = references.last, !offsets.contains(last.offset) { references.removeLast() }
            return references.isEmpty
        }
        if isEmpty == true { self.references = nil }
    }
}
