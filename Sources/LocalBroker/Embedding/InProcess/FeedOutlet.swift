import NIOCore
import Protocol

/// Collects messages for an in-process subscriber, and passes them to its feed once per turn of the event loop. Owned
/// by the shard's event loop.
final class FeedOutlet {
    /// A batch of this size is passed on without waiting for the end of the turn.
    private static let batchBytes = 64 * 1024

    let feed: LocalFeed
    private let eventLoop: any EventLoop
    private var records = ByteBuffer()
    private var count = 0
    /// Whether the subscriber applies backpressure, because of the number or the size of its unread messages.
    var messageCongestion = Congestion()
    var byteCongestion = Congestion()

    init(_ feed: LocalFeed, eventLoop: any EventLoop) {
        self.feed = feed
        self.eventLoop = eventLoop
    }

    /// The subscriber's backlog, in this outlet and in the feed.
    var load: LocalFeed.Load {
        var load = self.feed.load
        load.count += self.count
        load.bytes += self.records.readableBytes
        return load
    }

    /// Whether a share group should choose this subscriber: its backlog is below the threshold for backpressure.
    var keepsUp: Bool {
        let load = self.load
        return load.count <= self.feed.buffer.count / 4 && load.bytes <= self.feed.buffer.bytes / 4
    }

    func append(_ message: MessageView) {
        if self.count == 0 {
            let bound = NIOLoopBound(self, eventLoop: self.eventLoop)
            self.eventLoop.execute { bound.value.submitBatch() }
        }
        self.count += 1
        Self.encode(message, into: &self.records)
        if self.records.readableBytes >= Self.batchBytes { self.submitBatch() }
    }

    /// Adds a batch with a single message, without copying it.
    func append(batch: ByteBuffer) {
        self.submitBatch()
        self.feed.append(batch, count: 1)
    }

    static func encode(_ message: MessageView, into batch: inout ByteBuffer) {
        var message: MessageView = message
        message.retain = false
        message.stamp = 0
        batch.writeInteger(UInt32(MessageRecord.size(of: message)))
        MessageRecord.append(message, qos: .atMostOnce, to: &batch)
    }

    private func submitBatch() {
        guard self.count > 0 else { return }
        self.feed.append(self.records, count: self.count)
        self.records = ByteBuffer()
        self.count = 0
    }

    func end() {
        self.submitBatch()
        self.feed.end()
    }
}

@available(*, unavailable)
extension FeedOutlet: Sendable {}

extension Delivery {
    /// Delivers a message to an in-process subscriber.
    func feed(_ message: MessageView, to outlet: FeedOutlet, _ context: inout PublishContext) {
        if message.bodyCount >= SharedPayload.bytesMin, let payload: SharedPayload = message.sharedPayload {
            outlet.append(batch: self.sharedBatch.batch(of: message, with: payload, on: self.shard.eventLoop))
        } else {
            outlet.append(message)
        }
        let limits = outlet.feed.buffer
        guard limits.whenFull == .slowPublishers else { return }
        let load = outlet.load
        let hasManyBytes: Bool = outlet.byteCongestion.update(
            backlog: load.bytes,
            limit: limits.bytes,
            taken: load.bytesTaken,
            lastTaken: load.lastTaken,
            now: self.shard.now
        )
        // The counts are scaled, so that a subscriber that reads nothing is detected even if its limit is small.
        let scale = Congestion.takenMin
        let hasManyMessages: Bool = outlet.messageCongestion.update(
            backlog: load.count * scale,
            limit: limits.count * scale,
            taken: load.countTaken * UInt64(scale),
            lastTaken: load.lastTaken,
            now: self.shard.now
        )
        if hasManyBytes || hasManyMessages { context.stall = .slowConsumer }
    }
}
