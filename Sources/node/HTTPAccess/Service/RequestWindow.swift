/// Decides when requests are sent to one URL. This type performs no I/O and reads no clock.
///
/// A service works on a request even after its sender has given up. Requests therefore queue here, and the number in
/// flight is limited to what the service can answer well within the timeout.
struct RequestWindow<Request: Equatable> {
    typealias Instant = ContinuousClock.Instant

    struct Flight {
        var sentAt: Instant
        /// The number of requests in flight when this one was sent, including itself.
        var depth: Int
    }

    private static var initialLimit: Int { 8 }
    /// How long a request counts as recent. A client that has waited longer may give up before the response.
    private static var freshTime: Duration { .seconds(1) }

    private let timeout: Duration
    private var limit: Int = Self.initialLimit
    private var inFlight: Int = 0
    /// The shortest response time since the service was last idle.
    private var baseline: Duration
    private var lastResponse: Instant?
    private var waiting: [(request: Request, since: Instant)] = []

    init(timeout: Duration) {
        self.timeout = timeout
        self.baseline = timeout
    }

    mutating func enqueue(_ request: Request, now: Instant) {
        if self.inFlight == 0, self.waiting.isEmpty {
            self.limit = min(self.limit, Self.initialLimit)
            self.baseline = self.timeout
        }
        self.waiting.append((request, now))
    }

    /// Removes a request unless it is in flight.
    mutating func cancel(_ request: Request) {
        if let index: Int = self.waiting.firstIndex(where: { $0.request == request }) { self.waiting.remove(at: index) }
    }

    /// The next request to send. Recent requests go first, in order. Under overload, a plain queue would send only
    /// requests whose clients are about to give up.
    mutating func next(now: Instant) -> (request: Request, flight: Flight)? {
        guard self.inFlight < self.limit, !self.waiting.isEmpty else { return nil }
        self.inFlight += 1
        let oldest: Instant = now - Self.freshTime
        let index: Int = self.waiting.firstIndex { $0.since > oldest } ?? self.waiting.count - 1
        return (self.waiting.remove(at: index).request, Flight(sentAt: now, depth: self.inFlight))
    }

    /// Records that a request returned by `next` did not have to be sent.
    mutating func onSkipped() {
        self.inFlight -= 1
    }

    /// - Returns: the requests that fail with this one, because the service has stopped responding.
    mutating func onFinished(_ flight: Flight, isDecided: Bool, now: Instant) -> [Request] {
        self.inFlight -= 1
        let time: Duration = max(now - flight.sentAt, .milliseconds(1))
        if time >= self.timeout {
            self.limit = max(1, self.limit / 2)
            guard self.lastResponse ?? flight.sentAt <= flight.sentAt else { return [] }
            return exchange(&self.waiting, with: []).map { $0.request }
        }
        self.lastResponse = now
        guard isDecided else {
            self.limit = max(1, self.limit - 1)
            return []
        }
        self.baseline = min(self.baseline, time)
        let target: Duration = self.baseline + (self.timeout - self.baseline) / 4
        // At a saturated service, the response time is proportional to the number of requests in flight.
        let fitting: Int = max(1, Int((Double(flight.depth) * (target / time)).rounded()))
        if time > target {
            self.limit = min(self.limit, fitting)
        } else if self.limit < max(fitting, flight.depth + 1) {
            self.limit = min(self.limit + 1, HTTPRequester.connectionsMax)
        }
        return []
    }
}
