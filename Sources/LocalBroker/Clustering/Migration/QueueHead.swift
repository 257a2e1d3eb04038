import NIOCore

/// A session without its messages, which precedes the pages of its queue.
///
/// ```
/// releases u8, queued bytes u64, length u32, subscriptions, state without messages      see `SessionImage`
/// ```
struct QueueHead {
    /// The source deletes messages once the destination reports them as durable.
    let releases: Bool
    let queuedBytes: Int
    let state: SessionState
    /// This node's number for each of the source's shared subscriptions.
    let shares: [UInt16: UInt16]
    /// The routes that the session needs if its migration is never completed.
    let routes: [RouteOperation]

    /// - Parameter subscriptions: the same bytes that the migration sends later, so that the destination gives the
    ///   share groups the same numbers both times.
    static func encode(
        _ state: SessionState,
        subscriptions: ByteBuffer,
        releases: Bool,
        nowMilliseconds: UInt64
    ) -> ByteBuffer {
        var buffer: ByteBuffer = ByteBuffer()
        let flags: UInt8 = releases ? 1 : 0
        buffer.writeMultipleIntegers(
            flags,
            UInt64(clamping: state.queue.byteCount),
            UInt32(subscriptions.readableBytes)
        )
        buffer.writeImmutableBuffer(subscriptions)
        let empty: SessionState = state.replacingMessages(with: SessionQueue())
        buffer.writeImmutableBuffer(SessionImage.encode(empty, nowMilliseconds: nowMilliseconds))
        return buffer
    }

    /// Returns nil if the bytes are malformed.
    static func decode(
        _ bytes: ByteBuffer,
        for target: SubscriberID,
        nowMilliseconds: UInt64,
        shift: Int64
    ) -> QueueHead? {
        var bytes: ByteBuffer = bytes
        guard let (flags, queued, length) = bytes.readMultipleIntegers(as: (UInt8, UInt64, UInt32).self), flags <= 1,
            queued <= UInt64(Int.max / 4), let encoded = bytes.readSlice(length: Int(length)),
            let subscriptions = SessionImage.decodeSubscriptions(encoded)
        else { return nil }
        var subscribed: SessionState = SessionState()
        let routes: [RouteOperation] = subscribed.addMigrated(subscriptions, as: target, isStored: true)
        guard
            let (state, shares) = SessionImage.decodeWithShares(
                bytes,
                subscribed: subscribed,
                nowMilliseconds: nowMilliseconds,
                shift: shift
            ),
            state.queue.isEmpty
        else { return nil }
        return QueueHead(releases: flags == 1, queuedBytes: Int(queued), state: state, shares: shares, routes: routes)
    }
}
