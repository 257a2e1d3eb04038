import NIOCore

/// Decides when a standby probes the remote broker, and when the standby takes over from a node that cannot reach that
/// broker.
struct StandbyProbe: Sendable {
    enum Action: Sendable {
        case probe
        case takeOver
    }

    private enum State: Sendable {
        case idle(until: NIODeadline)
        /// `counts` becomes false if the active node recovers meanwhile, and the result is then ignored.
        case probing(counts: Bool)
        case succeeded(at: NIODeadline)
    }

    private static let failureSeconds: ClosedRange<Int> = 30...960
    private static let interval: TimeAmount = .seconds(10)
    /// When an outage of the remote broker ends, a probe may notice first. The active node gets this long to reconnect,
    /// so that its queue does not migrate needlessly.
    private static let gracePeriod: TimeAmount = .seconds(5)

    private var state: State = .idle(until: .distantPast)
    /// How long the active node must have been failing before this node probes. It doubles with each takeover that does
    /// not help, as when a load balancer accepts connections for a dead broker.
    private var thresholdSeconds: Int = Self.failureSeconds.lowerBound

    var hasSucceeded: Bool {
        if case .succeeded = self.state { true } else { false }
    }

    /// - Parameter delay: how long standbys that rank higher may take over first.
    mutating func onActiveNode(failingFor seconds: Int, delay: TimeAmount, now: NIODeadline) -> Action? {
        guard seconds >= self.thresholdSeconds else {
            self.cancel()
            return nil
        }
        switch self.state {
        case .idle(let deadline) where now >= deadline:
            self.state = .probing(counts: true)
            return .probe
        case .succeeded(let time) where now >= time + Self.gracePeriod + delay:
            self.state = .idle(until: now)
            self.thresholdSeconds = min(2 * self.thresholdSeconds, Self.failureSeconds.upperBound)
            return .takeOver
        case .idle, .probing, .succeeded:
            return nil
        }
    }

    mutating func onResult(succeeded: Bool, now: NIODeadline) {
        guard case .probing(let counts) = self.state else { return }
        self.state = succeeded && counts ? .succeeded(at: now) : .idle(until: now + Self.interval)
    }

    /// Some node is connected to the remote broker.
    mutating func onConnected() {
        self.thresholdSeconds = Self.failureSeconds.lowerBound
    }

    mutating func cancel() {
        switch self.state {
        case .idle: break
        case .probing: self.state = .probing(counts: false)
        case .succeeded(let time): self.state = .idle(until: time + Self.interval)
        }
    }
}
