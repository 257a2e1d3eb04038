import NIOCore

/// Recognizes a publisher that waits for its acknowledgements before sending more. It does no I/O and reads no clock.
///
/// A *cycle* begins with a message that arrives while no acknowledgement is outstanding, and ends at the next such
/// message. A publisher is reported as waiting if, in several consecutive cycles, it spent most of the time silent with
/// acknowledgements outstanding. A periodic publisher can look the same, so the report is renewed only while the
/// publisher is faster than before.
struct PublisherPace: Sendable {
    /// The number of consecutive waiting cycles that causes a report. A cycle with strong evidence (see `endCycle`)
    /// counts as half this number. Messages that arrive independently of their acknowledgements rarely produce such a
    /// streak.
    private static var streakMin: UInt8 { 8 }
    private static var renewalInterval: TimeAmount { .nanoseconds(WaitingPublishers.leaseTime.nanoseconds / 2) }
    /// A report ends after this time, so that the publisher is measured again. Publishers that did not become faster
    /// may be reported again from the next multiple of this interval, so that all of them are tested at the same time.
    private static var reviewInterval: TimeAmount { .seconds(8) }

    private enum Phase: Sendable {
        case observing
        case reported(start: NIODeadline, renewed: NIODeadline)
        /// The last report had no effect. Applies until the given time, or until the publisher becomes slower.
        case independent(until: NIODeadline, timePerMessage: TimeAmount)
    }

    private var phase: Phase = .observing
    /// The start of the current cycle; `.distantPast` if the cycle is not representative, because it began while
    /// another publisher was reported.
    private var cycleStart: NIODeadline = .distantPast
    private var lastArrival: NIODeadline = .distantPast
    private var lastRelease: NIODeadline = .distantPast
    /// A moving average over the cycles of the streak.
    private var timePerMessage: TimeAmount = .zero
    /// Messages acknowledged in this cycle, or since the first report.
    private var acknowledged: UInt32 = 0
    private var streak: UInt8 = 0

    /// A message has arrived whose acknowledgement must wait.
    ///
    /// - Parameters:
    ///   - beginsCycle: no other acknowledgement is outstanding.
    ///   - isAnyReported: some publisher is reported as waiting, so the node is not postponing writes at present.
    /// - Returns: whether to report a waiting publisher.
    mutating func onArrival(beginsCycle: Bool, isAnyReported: Bool, now: NIODeadline) -> Bool {
        defer { self.lastArrival = now }
        if case .reported(let start, let renewed) = self.phase {
            return now - renewed >= Self.renewalInterval && self.review(start: start, renewed: renewed, now: now)
        }
        guard beginsCycle else { return false }
        self.endCycle(now: now)
        self.cycleStart = isAnyReported ? .distantPast : now
        guard self.streak == Self.streakMin else { return false }
        if case .independent(let until, let time) = self.phase, now < until, self.timePerMessage * 2 < time * 3 {
            return false
        }
        self.phase = .reported(start: now, renewed: now)
        self.cycleStart = .distantPast
        return true
    }

    mutating func onAcknowledged(count: Int, now: NIODeadline) {
        self.acknowledged &+= UInt32(truncatingIfNeeded: count)
        self.lastRelease = now
    }

    private mutating func endCycle(now: NIODeadline) {
        let messages = Int64(exchange(&self.acknowledged, with: 0))
        let idleTime: TimeAmount = self.lastRelease - self.lastArrival
        guard self.cycleStart != .distantPast, messages > 0, idleTime * 2 > now - self.cycleStart else {
            self.streak = 0
            return
        }
        // The limit prevents an overflow in `review` after a very long stall.
        let sample: Int64 = min(now - self.cycleStart, .seconds(1)).nanoseconds / messages
        let average: Int64 = self.streak == 0 ? sample : self.timePerMessage.nanoseconds
        self.timePerMessage = .nanoseconds(average + (sample - average) / 4)
        // A message right after a long-awaited acknowledgement is strong evidence. It counts as half a streak, because
        // a full streak of such waits would take seconds.
        let isClear: Bool = idleTime >= .milliseconds(50) && (now - self.lastRelease) * 20 < idleTime
        self.streak = min(self.streak + (isClear ? Self.streakMin / 2 : 1), Self.streakMin)
    }

    private mutating func review(start: NIODeadline, renewed: NIODeadline, now: NIODeadline) -> Bool {
        self.phase = .observing
        // If the publisher has paused, the effect of the report cannot be measured.
        guard now - renewed < WaitingPublishers.leaseTime, now - start < Self.reviewInterval else { return false }
        let previousTime: TimeAmount = self.timePerMessage * Int64(self.acknowledged)
        if previousTime * 4 > (now - start) * 5 {
            self.phase = .reported(start: start, renewed: now)
            return true
        }
        if renewed == start {
            let interval = UInt64(Self.reviewInterval.nanoseconds)
            let until: NIODeadline = .uptimeNanoseconds((now.uptimeNanoseconds / interval + 1) * interval)
            self.phase = .independent(until: until, timePerMessage: self.timePerMessage)
        }
        return false
    }
}
