package import NIOCore

/// Limits how often something happens per interval, such as work or log lines that others can trigger repeatedly.
///
/// The first occurrence starts an interval. The time is an argument, so that tests need no clock.
package struct WindowedRateLimit: Sendable {
    private let limit: Int
    private let interval: TimeAmount
    private var end = NIODeadline.distantPast
    private var count = 0
    /// The number of refusals since the last allowed occurrence.
    private var refused = 0

    package init(limit: Int = 1, in interval: TimeAmount) {
        self.limit = limit
        self.interval = interval
    }

    /// Whether the current interval's allowance is used up.
    package func isExhausted(_ now: NIODeadline) -> Bool { self.count >= self.limit && now < self.end }

    /// - Returns: whether one more occurrence is allowed.
    package mutating func take(_ now: NIODeadline) -> Bool { self.takeLine(now) != nil }

    /// Like `take`, for a log line that reports how many earlier lines were suppressed.
    ///
    /// - Returns: the number of suppressed lines; nil if this line must be suppressed too.
    package mutating func takeLine(_ now: NIODeadline) -> Int? {
        if now >= self.end {
            self.end = now + self.interval
            self.count = 0
        }
        guard self.count < self.limit else {
            self.refused += 1
            return nil
        }
        self.count += 1
        defer { self.refused = 0 }
        return self.refused
    }
}
