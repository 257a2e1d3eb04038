/// The periods in which a node was not running. A client cannot return to a stopped node, so they do not count as the
/// client's absence. The date's errors at boot fall into the same periods, and so cannot lengthen an absence either.
///
/// The type reads no clock. All times are in milliseconds, by the broker's clock.
struct Outages: Sendable, Equatable {
    static let settingName: String = "outages"
    /// A shorter stop is an ordinary restart.
    private static let lengthMin: UInt64 = 600_000
    private static let countMax: Int = 128

    /// When the record begins. The node may not have been running at any earlier time.
    private var start: UInt64
    private var periods: [Range<UInt64>] = []

    init(start: UInt64) {
        self.start = start
    }

    /// Parses a stored setting; nil if it is malformed.
    init?(_ setting: Stored.Setting) {
        let times: [UInt64] = setting.value.split(separator: " ").compactMap { UInt64($0) }
        guard times.count % 2 == 1, times == times.sorted() else { return nil }
        self.start = times[0]
        self.periods = stride(from: 1, to: times.count, by: 2).map { times[$0]..<times[$0 + 1] }
    }

    var setting: Stored.Setting {
        let times: [UInt64] = [self.start] + self.periods.flatMap { [$0.lowerBound, $0.upperBound] }
        return Stored.Setting(name: Self.settingName, value: times.map(String.init).joined(separator: " "))
    }

    mutating func onRestart(stoppedAt: UInt64, now: UInt64) {
        guard stoppedAt >= self.periods.last?.upperBound ?? self.start, now >= stoppedAt else {
            self = Outages(start: now)
            return
        }
        if now - stoppedAt >= Self.lengthMin { self.periods.append(stoppedAt..<now) }
        if self.periods.count > Self.countMax { self.start = self.periods.removeFirst().upperBound }
    }

    /// The time since `time`, without the recorded outages.
    func elapsed(since time: UInt64, now: UInt64) -> UInt64 {
        let all: Range<UInt64> = min(time, now)..<now
        return self.periods.reduce(now - all.lowerBound) { rest, period in
            let overlap: Range<UInt64> = period.clamped(to: all)
            return rest - (overlap.upperBound - overlap.lowerBound)
        }
    }

    /// How long the node is known to have been running since `time`.
    func runningTime(since time: UInt64, now: UInt64) -> UInt64 {
        self.elapsed(since: max(time, self.start), now: now)
    }
}
