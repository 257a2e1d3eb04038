/// When a retained will was published, in milliseconds since the Unix epoch. Its ordering timestamp can be much earlier.
///
/// The time is a big-endian `u64` in the record's origin field, in the place of a `MessageOrigin`. Earlier releases ignore
/// it, because it is shorter than that.
enum PublicationTime {
    static var size: Int { 8 }

    /// Calls `body` with the will and its time. The view is valid only during the call.
    static func with(_ milliseconds: UInt64, addedTo will: MessageView, _ body: (MessageView) -> Void) {
        guard will.stamp != 0 else { return body(will) }
        withUnsafeBytes(of: milliseconds.bigEndian) { (bytes: UnsafeRawBufferPointer) -> Void in
            var will: MessageView = will
            will.origin = bytes
            body(will)
        }
    }

    static func of(_ message: MessageView) -> UInt64? {
        let rest: UnsafeRawBufferPointer = RetainedPublisher.split(message.origin).rest
        // The length check keeps the load within the field.
        return rest.count == Self.size ? UInt64(bigEndian: rest.loadUnaligned(as: UInt64.self)) : nil
    }
}

extension RetainedEntry {
    var publicationTime: UInt64 {
        self.withRecord { MessageRecord.read($0).flatMap(PublicationTime.of) } ?? self.stamp.milliseconds
    }
}
