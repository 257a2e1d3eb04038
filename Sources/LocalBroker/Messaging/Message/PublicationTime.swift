/// When a message was first queued, or a retained will was published, in milliseconds since the Unix epoch. A will's
/// `HybridTimestamp` can be much earlier than its publication.
///
/// The time is a big-endian `u64` in the record's origin field, in place of a `MessageOrigin`. Earlier releases ignore
/// it, because it is too short to be a `MessageOrigin`.
enum PublicationTime {
    static var size: Int { 8 }

    /// Calls `body` with the will and its time. The view is valid only during the call.
    static func with(_ milliseconds: UInt64, addedTo will: MessageView, _ body: (MessageView) -> Void) {
        guard will.stamp != 0 else { return body(will) }
        Self.with(milliseconds, asOriginOf: will, body)
    }

    /// Calls `body` with a view that is valid only during the call. Without a time, the message keeps its origin.
    @inline(__always)
    static func with(_ milliseconds: UInt64?, asOriginOf message: MessageView, _ body: (MessageView) -> Void) {
        withUnsafeBytes(of: (milliseconds ?? 0).bigEndian) { (bytes: UnsafeRawBufferPointer) -> Void in
            var message: MessageView = message
            if milliseconds != nil { message.origin = bytes }
            body(message)
        }
    }

    static func of(_ message: MessageView) -> UInt64? {
        let rest: UnsafeRawBufferPointer = RetainedPublisher.split(message.origin).rest
        // The length check keeps the load within the field.
        return rest.count == Self.size ? UInt64(bigEndian: rest.loadUnaligned(as: UInt64.self)) : nil
    }
}
