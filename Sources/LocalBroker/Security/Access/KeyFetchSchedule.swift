import NIOCore

/// Decides when a remote key set is fetched. One fetch runs at a time, and clients cannot cause more than one fetch
/// every ten seconds.
struct KeyFetchSchedule: Sendable {
    /// What a login does if its token names an unknown key.
    enum LoginAction: Equatable, Sendable {
        /// Start a fetch and wait for it.
        case fetch
        /// Wait for the fetch in progress.
        case join
        case useCurrentKeys
        /// Too many logins are waiting already.
        case refuse
    }

    private static let spacing: TimeAmount = .seconds(10)

    private let refresh: TimeAmount
    private let waitersMax: Int
    private var isFetching: Bool = false
    private var waiters: Int = 0
    private var nextOnDemand: NIODeadline = .distantPast

    init(refresh: TimeAmount, waitersMax: Int) {
        self.refresh = refresh
        self.waitersMax = waitersMax
    }

    /// Returns whether to start a periodic fetch. Such a fetch does not count against the limit for logins, so a login
    /// can still fetch a key that is published just afterwards.
    mutating func onTimer() -> Bool {
        defer { self.isFetching = true }
        return !self.isFetching
    }

    mutating func onUnknownKey(now: NIODeadline) -> LoginAction {
        if self.isFetching {
            guard self.waiters < self.waitersMax else { return .refuse }
            self.waiters += 1
            return .join
        }
        guard now >= self.nextOnDemand else { return .useCurrentKeys }
        self.nextOnDemand = now + Self.spacing
        self.isFetching = true
        self.waiters = 1
        return .fetch
    }

    mutating func onFetchEnded() {
        self.isFetching = false
        self.waiters = 0
    }

    /// The time from the end of one periodic fetch to the next.
    func delay(afterSuccess succeeded: Bool) -> TimeAmount {
        succeeded ? self.refresh : min(self.refresh, Self.spacing)
    }
}
