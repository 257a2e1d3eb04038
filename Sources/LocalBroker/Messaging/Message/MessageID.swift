/// Identifies a QoS 1 or 2 message throughout the cluster, however it is forwarded, stored or migrated.
///
/// Each shard numbers the messages of its own publishers in a stream that it chooses at random at startup.
struct MessageID: Hashable, Sendable {
    static var size: Int { 16 }
    /// The value for a message that has no identity.
    static var absent: MessageID { MessageID(stream: 0, sequence: 0) }

    /// The top bit is clear on the wire, so that an identity cannot be mistaken for a `RetainedPublisher`.
    var stream: UInt64
    var sequence: UInt64

    var isPresent: Bool { self.stream != 0 }

    /// Set in the sequence number of a message that has an identity only for a failover replay, as at QoS 0.
    static var replayOnlyBit: UInt64 { 1 << 63 }

    /// Whether a session's queue or history may have this identity.
    @inline(__always)
    var isReconciled: Bool { self.isPresent && (self.sequence < Self.replayOnlyBit || self.isWill) }

    /// Removes and returns the identity at the end of a record's origin field. The field's length shows whether it
    /// contains an identity.
    @inline(__always)
    static func take(from origin: inout UnsafeRawBufferPointer) -> MessageID {
        let hasPublisher = origin.first == RetainedPublisher.mark
        let rest: Int = (hasPublisher ? RetainedPublisher.split(origin).rest.count : origin.count) - Self.size
        guard
            rest == 0 || rest == MessageOrigin.size || rest == MessageOrigin.sizeWithEarlier
                || rest == PublicationTime.size
        else { return .absent }
        // The check above guarantees that the last 16 bytes exist.
        let start: Int = origin.count - Self.size
        defer { origin = UnsafeRawBufferPointer(rebasing: origin[..<start]) }
        return MessageID(
            stream: UInt64(bigEndian: origin.loadUnaligned(fromByteOffset: start, as: UInt64.self)) & (.max >> 1),
            sequence: UInt64(bigEndian: origin.loadUnaligned(fromByteOffset: start + 8, as: UInt64.self))
        )
    }
}
