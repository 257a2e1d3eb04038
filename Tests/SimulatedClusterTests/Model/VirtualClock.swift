import NIOCore

@testable import LocalBroker

/// The wall clock of a simulated host. It may be wrong by about a year, drifts, and is sometimes set.
final class VirtualClock: @unchecked Sendable {
    private static let day: Int64 = 86_400_000

    private let time: VirtualTime
    private let name: String
    /// How many milliseconds the clock gains in a thousand seconds.
    private var drift: Int64
    private var skewMilliseconds: Int64
    private var boots = 1

    init(time: VirtualTime, name: String, using generator: inout some RandomNumberGenerator) {
        self.time = time
        self.name = name
        self.drift = Int64.random(in: -500...500, using: &generator)
        self.skewMilliseconds = Self.skew(using: &generator)
    }

    private static func skew(using generator: inout some RandomNumberGenerator) -> Int64 {
        let ranges = [-200...200, -200...200, -90_000...90_000, -400 * Self.day...400 * Self.day]
        return Int64.random(in: ranges[Int.random(in: 0..<ranges.count, using: &generator)], using: &generator)
    }

    var milliseconds: UInt64 {
        let now = Int64(self.time.milliseconds)
        return UInt64(1_750_000_000_000 + now + now * self.drift / 1_000_000 + self.skewMilliseconds)
    }

    var reading: ClockReading {
        ClockReading(
            boot: "\(self.name)-\(self.boots)",
            uptime: .uptimeNanoseconds(self.time.now),
            wallMilliseconds: self.milliseconds
        )
    }

    /// Sets the clock to a new time, which may be wrong.
    func set(using generator: inout some RandomNumberGenerator) {
        self.skewMilliseconds = Self.skew(using: &generator)
    }

    func synchronize() {
        self.drift = 0
        self.skewMilliseconds = 0
    }

    func skipMillisecond() {
        self.skewMilliseconds += 1
    }

    /// Records a reboot of the host, which changes its boot ID.
    func restart() {
        self.boots += 1
    }
}
