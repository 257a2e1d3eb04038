import NIOCore

/// A message's record (`MessageRecord`), whose payload may be held separately. Like a `MessageView`, it is valid only
/// during the call that provides it.
struct RecordView {
    /// The record without its shared payload, or the whole record if it has none. It is empty if there is no record.
    let head: UnsafeRawBufferPointer
    /// Unmanaged, so that small messages pay for no reference counting. The provider of the view keeps it alive.
    private let owner: Unmanaged<SharedPayload>?

    @inline(__always)
    init(_ head: UnsafeRawBufferPointer, payload: SharedPayload? = nil) {
        self.head = head
        self.owner = payload.map(Unmanaged.passUnretained)
    }

    static var empty: RecordView { RecordView(UnsafeRawBufferPointer(start: nil, count: 0)) }

    @inline(__always)
    var payload: SharedPayload? { self.owner?.takeUnretainedValue() }
    /// The size of the whole record.
    var count: Int { self.head.count + (self.payload?.count ?? 0) }

    /// Copies the whole record.
    var bytes: [UInt8] {
        guard let payload: SharedPayload = self.payload else { return [UInt8](self.head) }
        var bytes: [UInt8] = []
        bytes.reserveCapacity(self.count)
        bytes.append(contentsOf: self.head)
        bytes.append(contentsOf: payload.bytes)
        return bytes
    }

    func append(to buffer: inout ByteBuffer) {
        buffer.writeBytes(self.head)
        if let payload: SharedPayload = self.payload { buffer.writeBytes(payload.bytes) }
    }

    /// Calls `body` with a whole record, whose payload is replaced by `SharedPayload.equal(to:)` if it is large.
    static func sharing<Result>(_ record: UnsafeRawBufferPointer, _ body: (RecordView) -> Result) -> Result {
        guard record.count > SharedPayload.bytesMin, let message: MessageView = MessageRecord.read(record),
            message.bodyCount >= SharedPayload.bytesMin
        else { return body(RecordView(record)) }
        let payload: SharedPayload = .equal(to: MessageRecord.body(of: record, message))
        defer { withExtendedLifetime(payload) {} }
        return body(RecordView(UnsafeRawBufferPointer(rebasing: record.dropLast(payload.count)), payload: payload))
    }
}

extension MessageRecord {
    @inline(__always)
    static func read(_ record: RecordView) -> MessageView? {
        record.payload == nil ? Self.read(record.head) : Self.read(shared: record)
    }

    @inline(never)
    private static func read(shared record: RecordView) -> MessageView? {
        Self.read(head: record.head, shared: record.payload)
    }

    @inline(__always)
    static func identity(of record: RecordView) -> MessageID {
        record.payload == nil ? Self.identity(of: record.head) : Self.read(shared: record)?.id ?? .absent
    }

    static func expiry(of record: RecordView) -> UInt64 {
        record.payload == nil ? Self.expiry(of: record.head) : Self.read(shared: record)?.expiry ?? 0
    }
}
