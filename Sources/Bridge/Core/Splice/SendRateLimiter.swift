import DequeModule
import NIOCore

/// Keeps the messages and bytes of every one-second interval within their limits, since AWS discards any excess.
struct SendRateLimiter {
    /// How early a message may leave, so that one timer releases a batch.
    private static let tolerance: TimeAmount = .milliseconds(50)
    /// The allowance for one second is spread over this slightly longer time, which compensates for `tolerance`.
    private static let period: TimeAmount = .milliseconds(1050)

    var messageRate: Int?
    var byteRate: Int?
    private var nextMessage: NIODeadline = .distantPast
    private var batches: Deque<(start: NIODeadline, messages: Int, bytes: Int)> = []
    private var recentBytes: Int = 0

    /// The number of messages in the last second of sending.
    var measuredRate: Int { self.batches.reduce(0) { $0 + $1.messages } }

    /// Returns when to ask again, or nil if the message may be sent now.
    mutating func delay(forSize size: Int, now: NIODeadline) -> NIODeadline? {
        while let oldest = self.batches.first, oldest.start + Self.period <= now {
            self.recentBytes -= self.batches.removeFirst().bytes
        }
        if self.messageRate != nil && self.nextMessage > now + Self.tolerance {
            return self.nextMessage - .nanoseconds(Self.tolerance.nanoseconds / 2)
        }
        if let limit = self.byteRate, self.recentBytes + size > limit, let oldest = self.batches.first {
            return oldest.start + Self.period
        }
        return nil
    }

    mutating func onSent(size: Int, now: NIODeadline) {
        if let rate = self.messageRate {
            self.nextMessage = max(self.nextMessage, now) + .nanoseconds(Self.period.nanoseconds / Int64(rate) + 1)
        }
        self.recentBytes += size
        if let last = self.batches.last, now < last.start + Self.tolerance {
            self.batches[self.batches.count - 1] = (last.start, last.messages + 1, last.bytes + size)
        } else {
            self.batches.append((now, 1, size))
        }
    }
}
