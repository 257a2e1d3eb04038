import NIOCore

/// The time as a shard sees it. The clocks are read once per tick.
struct ShardClock {
    /// The event loop's clock.
    private(set) var now: NIODeadline
    /// The broker's clock, by which everything expires.
    private(set) var milliseconds: UInt64
    /// The system clock's lead over the broker's, as of the last second.
    private var wallLead: (milliseconds: UInt64, until: NIODeadline) = (0, .distantPast)
    private var watch: ClockWatch
    private let monotonic: MonotonicClock

    init(_ monotonic: MonotonicClock, now: NIODeadline, wallMilliseconds: UInt64) {
        self.monotonic = monotonic
        self.now = now
        self.milliseconds = monotonic.milliseconds(at: now)
        self.watch = ClockWatch(wallMilliseconds: wallMilliseconds, monotonicMilliseconds: self.milliseconds)
    }

    mutating func advance(to now: NIODeadline) {
        self.now = now
        self.milliseconds = self.monotonic.milliseconds(at: now)
    }

    /// The system clock at the start of the tick. Calls `read` at most once a second.
    @inline(__always)
    mutating func wallMilliseconds(read: () -> (now: NIODeadline, wall: UInt64)) -> UInt64 {
        if self.now >= self.wallLead.until {
            let (now, wall): (NIODeadline, UInt64) = read()
            self.wallLead = (wall &- self.monotonic.milliseconds(at: now), self.now + .seconds(1))
        }
        return UInt64(clamping: Int64(bitPattern: self.milliseconds &+ self.wallLead.milliseconds))
    }

    /// Detects a change of the system clock.
    mutating func check(_ reading: ClockReading) -> ClockWatch.Outcome {
        let monotonic: UInt64 = self.monotonic.milliseconds(at: reading.uptime)
        return self.watch.look(wallMilliseconds: reading.wallMilliseconds, monotonicMilliseconds: monotonic)
    }
}
