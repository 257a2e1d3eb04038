package import NIOCore

/// Decides when the health message is sent: on a change, at a bounded rate, and at least hourly.
package struct HealthSchedule: Sendable {
    private static let repeatInterval: TimeAmount = .hours(1)
    /// The minimum interval between further messages, after `burst` messages have been sent in quick succession.
    private static let sustainedInterval: TimeAmount = .minutes(5)
    private static let burst: Int = 30

    private var sent: (outline: [String], time: NIODeadline)?
    /// The state of the rate limit. Each message advances this time by `sustainedInterval`, and no message is sent that
    /// would put it more than `burst` intervals in the future.
    private var pacedUntil: NIODeadline = .distantPast

    package init() {}

    /// Returns whether to send the message now.
    ///
    /// - Parameter outline: the content, without counts and times, which change all the time.
    package mutating func shouldSend(_ outline: [String], now: NIODeadline) -> Bool {
        if let sent, sent.outline == outline, now - sent.time < Self.repeatInterval { return false }
        guard self.pacedUntil <= now + Self.sustainedInterval * (Self.burst - 1) else { return false }
        self.pacedUntil = max(self.pacedUntil, now) + Self.sustainedInterval
        self.sent = (outline, now)
        return true
    }
}
