import NIOCore

/// Limits an average rate and lets bursts through.
///
/// It counts events after they have happened, since one read can bring many messages. The bucket may therefore go
/// negative, and then reports how long to wait.
struct TokenBucket: Sendable {
    private let perSecond: Double
    private let burst: Double
    private var tokens: Double
    private var filledAt: NIODeadline

    init(_ rate: BrokerConfiguration.Rate, now: NIODeadline) {
        self.perSecond = Double(rate.perSecond)
        self.burst = Double(rate.burst)
        self.tokens = self.burst
        self.filledAt = now
    }

    /// Counts events that have happened.
    mutating func spend(_ count: Int, now: NIODeadline) {
        self.fill(now)
        self.tokens -= Double(count)
    }

    /// How long to wait until the next event is within the rate; zero if it is allowed now.
    mutating func delay(now: NIODeadline) -> TimeAmount {
        self.fill(now)
        guard self.tokens < 1 else { return .zero }
        return .nanoseconds(Int64(((1 - self.tokens) / self.perSecond * 1_000_000_000).rounded(.up)))
    }

    private mutating func fill(_ now: NIODeadline) {
        guard now > self.filledAt else { return }
        let seconds = Double((now - self.filledAt).nanoseconds) / 1_000_000_000
        self.tokens = min(self.burst, self.tokens + seconds * self.perSecond)
        self.filledAt = now
    }
}
