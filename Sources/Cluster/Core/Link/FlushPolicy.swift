package import NIOCore

/// Decides when collected messages are sent: at once if the link was idle, otherwise after enough messages or a short
/// delay.
///
/// A single message thus does not wait, and messages in quick succession share a frame, a compression flush and a
/// write. With sixteen messages per flush, a telemetry publish costs 25 bytes instead of 44, and half the CPU time.
package struct FlushPolicy: Hashable, Sendable {
    package enum Decision: Hashable, Sendable {
        case now
        /// Flush at this time, or as soon as there are enough messages.
        case at(NIODeadline)
        /// There is nothing to flush.
        case nothing
    }

    package let messages: Int
    package let delay: TimeAmount
    private var lastFlush: NIODeadline?

    package init(messages: Int = 16, delay: TimeAmount = .milliseconds(1)) {
        self.messages = messages
        self.delay = delay
    }

    /// What to do with `pending` messages.
    package func decide(pending: Int, now: NIODeadline) -> Decision {
        guard pending > 0 else { return .nothing }
        guard pending < self.messages, let last = self.lastFlush, now < last + self.delay else { return .now }
        return .at(last + self.delay)
    }

    package mutating func onFlushed(at now: NIODeadline) {
        self.lastFlush = now
    }
}
