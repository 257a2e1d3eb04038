import NIOCore
import Protocol

/// Holds a connection's live QoS 0 messages while QoS 1 or 2 messages wait for the link. Owned by the shard's event
/// loop.
///
/// QoS 0 messages bypass the session's queue, so they would overtake the messages that `SendPacer` keeps there. The
/// gate is therefore created when a new message has to wait for the link. Each QoS 0 message then waits for the
/// messages that were queued before it, and is paced like them, so that replies stay prompt.
///
/// A queue that waits for anything else, such as the client's acknowledgements, leaves the link unused. Held messages
/// are then sent regardless of the queue. The gate never drops a message: when it is full, the oldest are sent at once.
final class LinkGate {
    private struct Entry {
        let length: Int
        /// The value of `queuedCount` when the message arrived.
        let queuedCount: Int
        let subscriptionIdentifier: UInt32
        let retain: Bool
    }

    /// The limit for `byteCount`, unless the limit of the send buffer requires a lower one.
    static let bytesMax: Int = 1 << 20

    private var entries: CircularBuffer<Entry> = CircularBuffer()
    private var records: ByteBuffer = ByteBuffer()
    /// How many messages have joined the session's queue since the gate was created.
    private var queuedCount: Int = 0

    var isEmpty: Bool { self.entries.isEmpty }
    var byteCount: Int { self.records.readableBytes + self.entries.count * MemoryLayout<Entry>.stride }

    func onQueued() { self.queuedCount += 1 }

    /// Whether the oldest held message is older than all `waitingCount` messages in the session's queue. The position
    /// is counted from the end of the queue, so it stays right if older messages expire or are dropped.
    func isDue(waitingCount: Int) -> Bool {
        guard let oldest = self.entries.first else { return false }
        return waitingCount <= self.queuedCount - oldest.queuedCount
    }

    func hold(_ message: MessageView, retain: Bool, subscriptionIdentifier: UInt32) {
        if self.records.readerIndex > self.records.readableBytes { self.records.discardReadBytes() }
        let start = self.records.readableBytes
        MessageRecord.append(message, qos: .atMostOnce, to: &self.records)
        let entry = Entry(
            length: self.records.readableBytes - start,
            queuedCount: self.queuedCount,
            subscriptionIdentifier: subscriptionIdentifier,
            retain: retain
        )
        self.entries.append(entry)
    }

    /// Removes the oldest message, if there is one, and passes it to `body`.
    func takeOldest(_ body: (MessageView, _ retain: Bool, _ subscriptionIdentifier: UInt32) -> Void) {
        guard let entry = self.entries.popFirst(), let record = self.records.readSlice(length: entry.length) else {
            return
        }
        // The view is used only until the closure returns.
        record.withUnsafeReadableBytes { bytes in
            if let message = MessageRecord.read(bytes) { body(message, entry.retain, entry.subscriptionIdentifier) }
        }
    }
}

@available(*, unavailable)
extension LinkGate: Sendable {}
