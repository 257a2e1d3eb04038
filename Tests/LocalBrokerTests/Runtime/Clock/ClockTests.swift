import NIOCore
import Testing

@testable import DunlinStorage
@testable import LocalBroker

@Suite("Clocks of a broker")
struct ClockTests {
    private static let day: UInt64 = 86_400_000

    private static func reading(_ boot: String?, uptime: UInt64, wall: UInt64) -> ClockReading {
        ClockReading(boot: boot, uptime: .uptimeNanoseconds(uptime * 1_000_000), wallMilliseconds: wall)
    }

    @Test("the broker's clock starts at the wall time and advances monotonically")
    func steady() {
        let clock = MonotonicClock(startMilliseconds: 5_000, at: .uptimeNanoseconds(1_000_000_000))
        #expect(clock.milliseconds(at: .uptimeNanoseconds(1_000_000_000)) == 5_000)
        #expect(clock.milliseconds(at: .uptimeNanoseconds(3_500_000_000)) == 7_500)
        #expect(clock.milliseconds(at: .uptimeNanoseconds(0)) == 5_000)
    }

    @Test(
        "if the broker restarts without a reboot, its downtime is measured by the monotonic clock, not the wall clock",
        arguments: [1_030_000, 1_000_000 + 9 * day, 0] as [UInt64]
    )
    func sameBoot(wall: UInt64) {
        let stored = StoredClock(Self.reading("x", uptime: 100, wall: 1_000_000), monotonicMilliseconds: 900_000)
        let clock = stored.clock(resumingAt: Self.reading("x", uptime: 30_100, wall: wall))
        #expect(clock.startMilliseconds == 930_000)
    }

    @Test("after a reboot, the broker's downtime is measured by the wall clock, or is zero if that clock went back")
    func otherBoot() {
        let stored = StoredClock(Self.reading("x", uptime: 100, wall: 1_000_000), monotonicMilliseconds: 900_000)
        for boot in ["y", nil] {
            let later = stored.clock(resumingAt: Self.reading(boot, uptime: 50, wall: 1_060_000))
            #expect(later.startMilliseconds == 960_000)
            let behind = stored.clock(resumingAt: Self.reading(boot, uptime: 500_000, wall: 0))
            #expect(behind.startMilliseconds == 900_000)
        }
        // Two readings without a boot ID are not assumed to come from the same boot.
        let nameless = StoredClock(Self.reading(nil, uptime: 100, wall: 1_000_000), monotonicMilliseconds: 900_000)
        #expect(
            nameless.clock(resumingAt: Self.reading(nil, uptime: 200, wall: 1_060_000)).startMilliseconds == 960_000
        )
    }

    @Test("stored clock readings are decoded to the same values, and malformed ones are rejected")
    func setting() {
        for boot in ["0f0e-1", nil] {
            let stored = StoredClock(Self.reading(boot, uptime: 7, wall: 8), monotonicMilliseconds: 9)
            #expect(StoredClock(stored.setting) == stored)
        }
        for value in ["", "x 1 2", "x 1 2 3 4", "x 1 2 -3", "x a 2 3"] {
            #expect(StoredClock(Stored.Setting(name: StoredClock.settingName, value: value)) == nil)
        }
        #expect(StoredClock(Stored.Setting(name: "name", value: "x 1 2 3")) == nil)
        let endless = StoredClock(Self.reading("x", uptime: 0, wall: 0), monotonicMilliseconds: .max)
        #expect(endless.clock(resumingAt: Self.reading("x", uptime: 5, wall: 0)).startMilliseconds == .max)
    }

    @Test("a jump of the wall clock is detected, and the clock readings are stored after a jump and every hour")
    func watch() {
        var watch = ClockWatch(wallMilliseconds: 10_000, monotonicMilliseconds: 10_000)
        #expect(watch.look(wallMilliseconds: 11_400, monotonicMilliseconds: 11_000) == .init())
        let forward = watch.look(wallMilliseconds: 12_000 + Self.day, monotonicMilliseconds: 12_000)
        #expect(forward == .init(step: Int64(Self.day), isStoringDue: true))
        #expect(watch.look(wallMilliseconds: 13_000 + Self.day, monotonicMilliseconds: 13_000) == .init())
        #expect(watch.look(wallMilliseconds: 14_000, monotonicMilliseconds: 14_000).step == -Int64(Self.day))
        #expect(watch.look(wallMilliseconds: 3_613_999, monotonicMilliseconds: 3_613_999) == .init())
        let hour = watch.look(wallMilliseconds: 3_614_000, monotonicMilliseconds: 3_614_000)
        #expect(hour == .init(step: nil, isStoringDue: true))
    }

    @Test("adding an offset to a timestamp clamps the result between 1 and the maximum instead of overflowing")
    func shifted() {
        #expect(UInt64(1_000).shifted(by: 500) == 1_500)
        #expect(UInt64(1_000).shifted(by: -400) == 600)
        #expect(UInt64(1_000).shifted(by: -1_000) == 1)
        #expect(UInt64(1_000).shifted(by: .min) == 1)
        #expect(UInt64.max.shifted(by: 1) == .max)
    }

    @Test("receiving a timestamp far in the future does not advance the clock that orders retained messages")
    func bound() {
        var clock = HybridClock(leadMax: 60_000)
        #expect(clock.observe(HybridTimestamp(milliseconds: 60_000), physicalMilliseconds: 0) == 60_000)
        #expect(clock.now(physicalMilliseconds: 0) == HybridTimestamp(milliseconds: 60_000, counter: 1))
        #expect(clock.observe(HybridTimestamp(milliseconds: Self.day), physicalMilliseconds: 1_000) == Self.day - 1_000)
        #expect(clock.now(physicalMilliseconds: 1_000) == HybridTimestamp(milliseconds: 60_000, counter: 2))
        // The node's own clock is ahead and is then corrected.
        _ = clock.now(physicalMilliseconds: Self.day)
        #expect(clock.now(physicalMilliseconds: 2_000) == HybridTimestamp(milliseconds: 2_000))
    }
}
