import NIOCore

/// Decides which subscribers' deliveries a shard defers, and for how long. A value without IO or clock.
///
/// Deferral saves a write, but limits a publisher that waits for its acknowledgements to the subscriber's round trip.
/// Such a publisher cannot be recognized directly: its window is unknown, and it may be behind a cluster link. So the
/// policy occasionally suspends deferral as a trial, and extends the suspension if messages then arrive faster.
struct DeferralPolicy: Sendable {
    /// Leaves some room for jitter below the longest deferral.
    static var roundTripMax: TimeAmount { .milliseconds(18) }
    /// A write is hardly faster than this, so these subscribers are deferred even during a suspension.
    static var roundTripNearby: TimeAmount { .milliseconds(1) }
    private static var jitter: TimeAmount { .milliseconds(4) }
    /// How long the message rate is measured with and without deferral.
    private static var period: TimeAmount { .milliseconds(100) }
    private static var trial: TimeAmount { .milliseconds(50) }
    /// Suspensions, and the pauses between failed trials, grow fourfold while the outcome stays the same.
    private static var suspensionMin: TimeAmount { .milliseconds(200) }
    private static var suspensionMax: TimeAmount { .milliseconds(3200) }
    private static var pauseMin: TimeAmount { .milliseconds(1600) }
    private static var pauseMax: TimeAmount { .milliseconds(6400) }
    /// The factor by which a suspension must raise the rate.
    private static var gainMin: Double { 1.25 }
    /// With fewer deferred messages on average, no publisher spends much of its time waiting for them.
    private static var inFlightMin: Double { 0.4 }
    /// Messages per second above which storing them cannot be faster.
    private static var rateMax: Double { 100_000 }

    /// If false, all subscribers are deferred, for a time that does not depend on them.
    let isAdaptive: Bool
    /// The longest round trip of a subscriber whose deliveries are deferred now.
    private(set) var limit: TimeAmount
    /// When `update` is due. It needs no timer, as nothing has to be decided while no messages arrive.
    private(set) var nextUpdate: NIODeadline
    /// The longest round trip up to `roundTripMax` in this period and in the previous one.
    private var longest: TimeAmount = .zero
    private var longestBefore: TimeAmount = .zero
    private var start: NIODeadline = .distantPast
    private var countAtStart: UInt64 = 0
    /// Messages per second before the latest suspension.
    private var baseline: Double = 0
    private var wasBusy: Bool = false
    private var suspendedUntil: NIODeadline?
    private var suspension: TimeAmount = Self.suspensionMin
    private var nextTrial: NIODeadline = .distantPast
    private var pause: TimeAmount = Self.pauseMin

    init(isAdaptive: Bool) {
        self.isAdaptive = isAdaptive
        self.limit = isAdaptive ? Self.roundTripMax : RoundTripEstimate.slow
        self.nextUpdate = isAdaptive ? .distantPast : .distantFuture
    }

    var isSuspended: Bool { self.suspendedUntil != nil }

    /// How long the subscribers of recent deliveries may take to acknowledge them; nil unless adaptive.
    var allowance: TimeAmount? {
        guard self.isAdaptive else { return nil }
        let roundTrip: TimeAmount = min(max(self.longest, self.longestBefore), self.limit)
        return roundTrip * 2 + Self.jitter
    }

    /// A subscriber with this round trip is receiving messages.
    mutating func note(roundTrip: TimeAmount) {
        if roundTrip <= Self.roundTripMax { self.longest = max(self.longest, roundTrip) }
    }

    /// - Parameter count: how many messages the shard has queued for stored sessions so far.
    mutating func update(count: UInt64, now: NIODeadline) {
        let rate: Double = Double(count &- self.countAtStart) / Self.seconds(max(now - self.start, Self.trial))
        let wasSuspended: Bool = self.isSuspended
        if let until = self.suspendedUntil {
            self.reviewSuspension(until: until, rate: rate, now: now)
        } else {
            self.considerTrial(rate: rate, now: now)
        }
        // A suspension is measured from its beginning, so that one slow write does not end it.
        if !wasSuspended || !self.isSuspended {
            self.start = now
            self.countAtStart = count
        }
        self.limit = self.isSuspended ? Self.roundTripNearby : Self.roundTripMax
        self.nextUpdate = now + (self.isSuspended ? Self.trial : Self.period)
        self.longestBefore = exchange(&self.longest, with: .zero)
    }

    private mutating func considerTrial(rate: Double, now: NIODeadline) {
        let inFlight: Double = rate * Self.seconds(self.longest)
        let isBusy: Bool = self.longest > Self.roundTripNearby && inFlight >= Self.inFlightMin && rate < Self.rateMax
        // The load may have begun in the middle of the first busy period, whose rate is then too low.
        let wasBusy: Bool = exchange(&self.wasBusy, with: isBusy)
        guard isBusy, wasBusy, now >= self.nextTrial || rate > self.baseline * 2 else { return }
        self.baseline = rate
        self.suspendedUntil = now + self.suspension
    }

    private mutating func reviewSuspension(until: NIODeadline, rate: Double, now: NIODeadline) {
        if rate < self.baseline * Self.gainMin {
            self.suspendedUntil = nil
            self.suspension = Self.suspensionMin
            // An idle interval says nothing about the publishers that follow it.
            let wasIdle: Bool = now - self.nextUpdate > Self.period
            self.wasBusy = !wasIdle
            self.nextTrial = wasIdle ? now : now + self.pause
            self.pause = wasIdle ? Self.pauseMin : min(self.pause * 4, Self.pauseMax)
        } else if now >= until {
            self.suspendedUntil = nil
            self.suspension = min(self.suspension * 4, Self.suspensionMax)
            self.nextTrial = now
            self.pause = Self.pauseMin
        }
    }

    private static func seconds(_ time: TimeAmount) -> Double { Double(time.nanoseconds) / 1e9 }
}
