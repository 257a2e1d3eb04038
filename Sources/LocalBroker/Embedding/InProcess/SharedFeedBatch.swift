import NIOCore

/// A large message, encoded once for all in-process subscribers that get it in one turn of the event loop.
///
/// Owned by the shard's event loop.
final class SharedFeedBatch {
    private var last: (payload: SharedPayload, batch: ByteBuffer)?

    /// - Parameter payload: identifies the message, because all subscribers get the same topic and properties.
    func batch(of message: MessageView, with payload: SharedPayload, on eventLoop: any EventLoop) -> ByteBuffer {
        if let last = self.last, last.payload === payload { return last.batch }
        if self.last == nil { eventLoop.assumeIsolated().execute { self.last = nil } }
        var batch: ByteBuffer = ByteBuffer()
        FeedOutlet.encode(message, into: &batch)
        self.last = (payload, batch)
        return batch
    }
}

@available(*, unavailable)
extension SharedFeedBatch: Sendable {}
