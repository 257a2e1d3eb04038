import NIOCore

/// Spaces commits under steady load, so that more messages share a sync and a replication round trip.
///
/// Spacing starts when commits are frequent, and continues while the windows collect several submissions each.
/// A value without IO or clock.
struct CommitWindow: Sendable {
    /// The time between two spaced commits. It leaves time for a sync and a replica's response within 25 ms.
    static let spacing: TimeAmount = .milliseconds(14)

    private static let measurementTime: TimeAmount = .milliseconds(250)
    /// Below this rate, spacing would save less than half of the commits.
    private static let commitsPerSecondMin: Int64 = 150
    /// Spacing ends after at most this many consecutive windows that save no commit.
    private static let creditMax: Int = 8

    private var measurementStart: NIODeadline = .distantPast
    private var measuredCommits: Int64 = 0
    /// The number of submissions since the last commit that have acknowledgements waiting for them.
    private var arrivals: Int = 0
    /// Positive while commits are spaced.
    private var credit: Int = 0
    /// The earliest time for the next commit; nil if commits are not spaced.
    private(set) var end: NIODeadline?

    /// Notes a submission that may wait until `end`.
    mutating func onArrival() {
        self.arrivals += 1
    }

    /// A commit of all submissions starts.
    mutating func onCommit(now: NIODeadline) {
        let arrivals: Int = exchange(&self.arrivals, with: 0)
        guard arrivals > 0 else { return }
        if self.credit > 0 {
            self.credit = min(self.credit + (arrivals > 1 ? 1 : -1), Self.creditMax)
            self.measurementStart = now
        } else {
            self.measure(now: now)
        }
        self.end = self.credit > 0 ? now + Self.spacing : nil
    }

    private mutating func measure(now: NIODeadline) {
        self.measuredCommits += 1
        let elapsed: TimeAmount = now - self.measurementStart
        guard elapsed >= Self.measurementTime else { return }
        let interval: Int64 = elapsed.nanoseconds / self.measuredCommits
        if interval <= TimeAmount.seconds(1).nanoseconds / Self.commitsPerSecondMin { self.credit = 1 }
        self.measurementStart = now
        self.measuredCommits = 0
    }
}
