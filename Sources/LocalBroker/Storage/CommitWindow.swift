import NIOCore

/// Decides whether commits are spaced out, so that more messages share a sync and a replication round trip.
///
/// Spacing pays only if messages keep arriving while their acknowledgements are delayed. Publishers that wait for
/// acknowledgements would lose throughput instead. They may be behind a link, so the window finds out by experiment: it
/// measures the load, starts spacing, and stops if the rate drops or the arrivals collapse into one burst per commit.
/// A value without IO or clock.
struct CommitWindow: Sendable {
    /// Leaves time for a sync and a replica's response within 25 ms.
    static let spacing: TimeAmount = .milliseconds(14)

    /// A measurement needs this much time and this many arrivals.
    private static let measurementTime: TimeAmount = .milliseconds(250)
    private static let measurementArrivals: Int = 128
    /// Below this rate, spacing would save less than half of the commits.
    private static let commitsPerSecondMin: Double = 150
    /// Above this rate, commits are large without spacing.
    private static let changesPerSecondMax: Double = 100_000
    /// Arrivals below this share of the expected rate count towards the shortfall.
    private static let rateTolerance: Double = 0.75
    /// These limits are high enough that random independent arrivals rarely reach them.
    private static let shortfallMax: Double = 16
    private static let burstScoreMax: Int = 8
    private static let slowWindowsMax: Int = 12
    private static let probeInterval: TimeAmount = .seconds(2)
    private static let probeTime: TimeAmount = .milliseconds(28)
    private static let backoffMin: TimeAmount = .milliseconds(500)
    private static let backoffMax: TimeAmount = .seconds(16)
    /// After this time without arrivals, earlier observations are discarded.
    private static let idleTime: TimeAmount = .seconds(1)

    private struct Sample: Sendable {
        var start: NIODeadline
        var changes: Int = 0
        /// Submissions for which acknowledgements wait, and the commits that had any.
        var arrivals: Int = 0
        var commits: Int = 0
        var firstArrival: NIODeadline?
    }

    /// The load that is expected while commits are spaced, and the evidence against it.
    private struct Trial: Sendable {
        var changesPerSecond: Double
        var changesPerArrival: Double
        var start: NIODeadline
        var changes: Int = 0
        /// The cumulative number of missing arrivals.
        var shortfall: Double = 0
        var burstScore: Int = 0
        /// The size of the measurement without spacing; nil after the first probe.
        var measuredArrivals: Double?
        /// The number of consecutive windows after which `isSlower` was true.
        var slowWindows: Int = 0

        /// Whether the whole trial is slower than the measurement by two standard deviations. This detects the small
        /// loss of waiting publishers whose round trip is longer than the window.
        func isSlower(now: NIODeadline) -> Bool {
            guard let measured = self.measuredArrivals else { return false }
            let expected: Double = self.changesPerSecond * CommitWindow.seconds(now - self.start)
            let deviation: Double = (1 / measured + self.changesPerArrival / expected).squareRoot()
            return Double(self.changes) < expected * min(0.95, 1 - 2 * deviation)
        }

        /// Derived from changes, because the number of ticks per message varies with the load.
        func arrivals(in sample: Sample, now: NIODeadline) -> (expected: Double, observed: Double) {
            let expected: Double = self.changesPerSecond * CommitWindow.seconds(now - sample.start)
            return (expected / self.changesPerArrival, Double(sample.changes) / self.changesPerArrival)
        }
    }

    private enum Phase: Sendable {
        case measuring(until: NIODeadline)
        case spacing(Trial)
        /// Spacing is suspended briefly, to detect waiting publishers that have started since the measurement.
        case probing(Trial)
    }

    private var phase: Phase = .measuring(until: .distantPast)
    private var sample: Sample = Sample(start: .distantPast)
    private var lastArrival: NIODeadline?
    private var hasUncommittedArrival: Bool = false
    /// The time between a failed trial and the next one.
    private var backoff: TimeAmount = Self.backoffMin
    /// The earliest time for the next commit; nil if commits are not spaced.
    private(set) var end: NIODeadline?

    /// Counts the changes of any submission.
    mutating func onChanges(_ count: Int) {
        self.sample.changes += count
    }

    /// Notes a submission that may wait until `end`.
    mutating func onArrival(now: NIODeadline) {
        if self.lastArrival.map({ now - $0 >= Self.idleTime }) ?? true {
            self = CommitWindow()
            self.sample.start = now
        }
        self.lastArrival = now
        self.hasUncommittedArrival = true
        self.sample.arrivals += 1
        if self.sample.firstArrival == nil { self.sample.firstArrival = now }
    }

    /// A commit of all submissions starts.
    mutating func onCommit(now: NIODeadline) {
        guard exchange(&self.hasUncommittedArrival, with: false) else { return }
        self.sample.commits += 1
        let next: Phase? =
            switch self.phase {
            case .measuring(let until): self.afterMeasuring(until: until, now: now)
            case .spacing(let trial): self.afterSpacing(trial, now: now)
            case .probing(let trial): self.afterProbing(trial, now: now)
            }
        if let next {
            self.phase = next
            self.sample = Sample(start: now)
        }
        if case .spacing = self.phase { self.end = now + Self.spacing } else { self.end = nil }
    }

    // MARK: Transitions, which return nil while the sample is too small

    private func afterMeasuring(until: NIODeadline, now: NIODeadline) -> Phase? {
        let elapsed: TimeAmount = now - self.sample.start
        guard elapsed >= Self.measurementTime, self.sample.arrivals >= Self.measurementArrivals else { return nil }
        let changes: Double = Double(max(1, self.sample.changes))
        let rate: Double = changes / Self.seconds(elapsed)
        let commitRate: Double = Double(self.sample.commits) / Self.seconds(elapsed)
        guard now >= until, commitRate >= Self.commitsPerSecondMin, rate < Self.changesPerSecondMax else {
            return .measuring(until: until)
        }
        let arrivals: Double = Double(self.sample.arrivals)
        let size: Double = changes / arrivals
        return .spacing(Trial(changesPerSecond: rate, changesPerArrival: size, start: now, measuredArrivals: arrivals))
    }

    private mutating func afterSpacing(_ trial: Trial, now: NIODeadline) -> Phase? {
        guard now - self.sample.start >= Self.spacing else { return nil }
        var trial: Trial = trial
        let (expected, observed): (Double, Double) = trial.arrivals(in: self.sample, now: now)
        // It takes three windows to reach the limit, so that one stall of a thread does not end the trial.
        let missing: Double = min(expected * Self.rateTolerance - observed, Self.shortfallMax * 0.4)
        trial.shortfall = max(0, trial.shortfall + missing)
        let span: TimeAmount = (self.lastArrival ?? now) - (self.sample.firstArrival ?? now)
        let isBurst: Bool = span.nanoseconds < Self.spacing.nanoseconds / 3
        trial.burstScore = max(0, trial.burstScore + (isBurst ? 1 : -2))
        trial.changes += self.sample.changes
        trial.slowWindows = trial.isSlower(now: now) ? trial.slowWindows + 1 : 0
        guard trial.slowWindows < Self.slowWindowsMax, trial.shortfall < Self.shortfallMax,
            trial.burstScore < Self.burstScoreMax
        else {
            return self.backOff(now: now)
        }
        guard now - trial.start >= Self.probeInterval else { return .spacing(trial) }
        trial.changesPerSecond = Double(trial.changes) / Self.seconds(now - trial.start)
        return trial.changesPerSecond < Self.changesPerSecondMax ? .probing(trial) : self.backOff(now: now)
    }

    private mutating func afterProbing(_ trial: Trial, now: NIODeadline) -> Phase? {
        guard now - self.sample.start >= Self.probeTime else { return nil }
        let (expected, observed): (Double, Double) = trial.arrivals(in: self.sample, now: now)
        // The square root is the standard deviation of a count of independent arrivals.
        let limit: Double = expected * 1.15 + 2.5 * expected.squareRoot()
        guard observed <= limit else { return self.backOff(now: now) }
        self.backoff = .zero
        return .spacing(
            Trial(changesPerSecond: trial.changesPerSecond, changesPerArrival: trial.changesPerArrival, start: now)
        )
    }

    private mutating func backOff(now: NIODeadline) -> Phase {
        let until: NIODeadline = now + self.backoff
        self.backoff = min(max(.nanoseconds(self.backoff.nanoseconds * 4), Self.backoffMin), Self.backoffMax)
        return .measuring(until: until)
    }

    private static func seconds(_ time: TimeAmount) -> Double { Double(time.nanoseconds) / 1e9 }
}
