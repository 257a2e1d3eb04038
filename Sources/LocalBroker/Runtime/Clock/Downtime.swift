/// Estimates how long the machine was off before this boot. The only evidence is the date, which is often wrong just
/// after booting.
///
/// Delivering an expired message can do harm, so messages age by any moderate downtime immediately. Ending a session
/// too late does no harm, so sessions age only once the date is confirmed.
///
/// The type reads no clock itself. All times are in milliseconds.
struct Downtime: Sendable {
    /// Newly counted downtime.
    struct Increase: Hashable, Sendable {
        var messages: UInt64 = 0
        var sessions: UInt64 = 0
    }

    /// The value that is stored in place of a doubtful date. It lies in the future, so no release of the broker
    /// computes any downtime from it.
    static let unknownDate = UInt64(Int64.max)
    private static let day: UInt64 = 86_400_000
    /// 2025-01-01. An earlier date comes from a clock that has not been set.
    private static let dateMin: UInt64 = 1_735_689_600_000
    private static let briefMax: UInt64 = 300_000
    private static let moderateMax: UInt64 = 180 * Self.day
    private static let longMax: UInt64 = 5 * 365 * Self.day
    /// How long after startup a change of the date counts as a correction of the downtime.
    private static let correctionPeriod: UInt64 = Self.day

    /// The last date that was stored before this boot; nil if it is unusable or the downtime can no longer change.
    private var lastDate: UInt64?
    /// The downtime that the current date implies, and the time since which that estimate has been unchanged.
    private var claim: (milliseconds: UInt64, since: UInt64, isCorrection: Bool) = (0, 0, false)
    private var counted = Increase()
    /// The downtime by which the broker's clock has advanced.
    private(set) var assumedMilliseconds: UInt64 = 0
    /// The part of the downtime implied by the date at startup that is not in `assumedMilliseconds`.
    private(set) var untrustedMilliseconds: UInt64 = 0

    /// Creates a value with no downtime, for a start without a reboot.
    init() {}

    init(lastDate: UInt64, date: UInt64) {
        let claimed: UInt64 = date - min(date, lastDate)
        self.lastDate = (Self.dateMin..<Self.unknownDate).contains(lastDate) ? lastDate : nil
        self.claim.milliseconds = claimed
        self.assumedMilliseconds = claimed <= Self.moderateMax ? claimed : self.lastDate == nil ? 0 : Self.briefMax
        self.untrustedMilliseconds = claimed - self.assumedMilliseconds
        self.counted = Increase(
            messages: self.assumedMilliseconds,
            sessions: min(self.assumedMilliseconds, Self.briefMax)
        )
    }

    var isOpen: Bool { self.lastDate != nil }

    /// The part of the assumed downtime that does not count for sessions yet.
    var unconfirmedMilliseconds: UInt64 {
        self.assumedMilliseconds - min(self.assumedMilliseconds, self.counted.sessions)
    }

    /// The date from which the next boot measures its downtime. A clock that is behind must not lengthen that downtime.
    func dateToStore(_ date: UInt64, peerDates: [UInt64]) -> UInt64 {
        let latest: UInt64 = peerDates.filter { $0 > date + Self.briefMax }.max() ?? date
        return latest < self.lastDate ?? 0 ? Self.unknownDate : latest
    }

    /// - Parameter elapsed: the time since the broker started.
    mutating func onTime(elapsed: UInt64, date: UInt64, peerDates: [UInt64]) -> Increase {
        guard let lastDate else { return Increase() }
        let earliest: UInt64 = lastDate + elapsed
        let claimed: UInt64 = date - min(date, earliest)
        if max(claimed, self.claim.milliseconds) - min(claimed, self.claim.milliseconds) >= 1_000 {
            guard elapsed <= Self.correctionPeriod else {
                self.lastDate = nil
                return Increase()
            }
            self.claim = (claimed, elapsed, true)
        }
        let own: UInt64 = self.claim.milliseconds
        let isModerate: Bool = own <= Self.moderateMax
        let hasStood: Bool = elapsed - self.claim.since >= (own <= Self.longMax ? Self.briefMax : Self.day)
        let before: Increase = self.counted
        if hasStood || isModerate && self.claim.isCorrection {
            // If a peer's date is plausible but much earlier, the peer may be right and this node wrong.
            let doubts: [UInt64] = peerDates.filter { $0 + Self.briefMax >= earliest && $0 + Self.briefMax < date }
            let agreed: UInt64 = doubts.map { $0 - min($0, earliest) }.min() ?? own
            self.counted.sessions = max(
                before.sessions,
                doubts.isEmpty || agreed > before.sessions + Self.briefMax ? agreed : 0
            )
        }
        self.counted.messages = max(before.messages, isModerate ? own : self.counted.sessions)
        return Increase(
            messages: self.counted.messages - before.messages,
            sessions: self.counted.sessions - before.sessions
        )
    }
}
