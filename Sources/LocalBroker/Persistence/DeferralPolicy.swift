import NIOCore

/// Decides which subscribers' deliveries a shard defers, and for how long. A value without IO or clock.
struct DeferralPolicy: Sendable {
    /// The longest round trip for which deliveries are deferred. It is below the longest deferral, to allow for jitter.
    static var roundTripMax: TimeAmount { .milliseconds(18) }
    /// Deliveries to subscribers with at most this round trip are deferred even while a publisher is waiting, because a
    /// write would hardly be faster.
    static var nearbyRoundTrip: TimeAmount { .milliseconds(1) }
    private static var jitter: TimeAmount { .milliseconds(4) }
    /// A round trip affects the allowance for one to two periods.
    private static var period: TimeAmount { .milliseconds(100) }
    /// Above this many messages in a period, storing them would cost more throughput than waiting for their
    /// subscribers.
    private static var messagesMax: UInt64 { 2000 }

    /// The longest round trip of a subscriber whose deliveries are deferred now.
    private(set) var limit: TimeAmount = Self.roundTripMax
    private(set) var hasWaitingPublisher: Bool = false
    private var periodEnd: NIODeadline = .distantPast
    private var countAtStart: UInt64 = 0
    private var isBusy: Bool = false
    /// The longest round trip up to `roundTripMax` in this period and in the previous one.
    private var longest: TimeAmount = .zero
    private var longestBefore: TimeAmount = .zero

    /// How long the subscribers of recent deliveries may take to acknowledge them.
    var allowance: TimeAmount {
        let roundTrip: TimeAmount = min(max(self.longest, self.longestBefore), self.limit)
        return roundTrip * 2 + Self.jitter
    }

    /// A subscriber with this round trip is receiving messages.
    mutating func note(roundTrip: TimeAmount) {
        if roundTrip <= Self.roundTripMax { self.longest = max(self.longest, roundTrip) }
    }

    /// Called at the end of each tick. It needs no timer, as nothing has to be decided while no messages arrive.
    ///
    /// - Parameter count: how many messages the shard has queued for stored sessions so far.
    mutating func update(hasWaitingPublisher: Bool, count: UInt64, now: NIODeadline) {
        if now >= self.periodEnd { self.beginPeriod(count: count, now: now) }
        self.hasWaitingPublisher = hasWaitingPublisher
        self.limit = hasWaitingPublisher && !self.isBusy ? Self.nearbyRoundTrip : Self.roundTripMax
    }

    private mutating func beginPeriod(count: UInt64, now: NIODeadline) {
        self.isBusy = count &- exchange(&self.countAtStart, with: count) > Self.messagesMax
        self.periodEnd = now + Self.period
        self.longestBefore = exchange(&self.longest, with: .zero)
    }
}
