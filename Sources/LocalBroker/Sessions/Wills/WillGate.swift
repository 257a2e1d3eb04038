import NIOCore
import Protocol

/// Holds a connection's QoS 0 messages, which bypass the session's queue, while a will waits in that queue.
///
/// Owned by the shard's event loop.
final class WillGate {
    /// The messages that arrived between one will and the next.
    private struct Segment {
        /// The value of `position` at which the will has left the queue.
        var opensAt: Int
        var messages: SessionQueue = SessionQueue()
    }

    /// How many messages have left the queue since the gate was created.
    var position: Int = 0
    /// The gate is full, so messages pass until it is removed.
    var hasOverflowed: Bool = false
    private(set) var byteCount: Int = 0
    private var segments: CircularBuffer<Segment> = CircularBuffer(initialCapacity: 2)

    var isOpen: Bool { self.segments.isEmpty }

    /// Makes later messages wait until `count` more messages have left the queue.
    func close(behind count: Int) {
        if self.segments.last?.messages.isEmpty == true { self.segments.removeLast() }
        self.segments.append(Segment(opensAt: self.position + count))
    }

    /// Holds a message behind the latest will. The gate must not be open.
    func hold(_ message: MessageView, retain: Bool, subscriptionIdentifier: UInt32) {
        var last: Segment = self.segments.removeLast()
        self.byteCount -= last.messages.byteCount
        last.messages.append(message, qos: .atMostOnce, retain: retain, subscriptionIdentifier: subscriptionIdentifier)
        self.byteCount += last.messages.byteCount
        self.segments.append(last)
    }

    /// Removes the oldest messages, if their will has left the queue or `isForced` is set.
    func takeNext(isForced: Bool) -> SessionQueue? {
        guard let first = self.segments.first, isForced || first.opensAt <= self.position else { return nil }
        self.segments.removeFirst()
        self.byteCount -= first.messages.byteCount
        return first.messages
    }
}

@available(*, unavailable)
extension WillGate: Sendable {}
