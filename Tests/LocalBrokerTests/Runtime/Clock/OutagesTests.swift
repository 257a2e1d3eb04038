import Testing

@testable import DunlinStorage
@testable import LocalBroker

@Suite("The periods in which a node was not running")
struct OutagesTests {
    private static func hours(_ count: UInt64) -> UInt64 { count * 3_600_000 }

    @Test("an outage does not count as running time, but a brief restart does")
    func runningTime() {
        var outages = Outages(start: Self.hours(10))
        outages.onRestart(stoppedAt: Self.hours(12), now: Self.hours(12) + 60_000)
        outages.onRestart(stoppedAt: Self.hours(20), now: Self.hours(30))
        let now: UInt64 = Self.hours(35)
        #expect(outages.runningTime(since: Self.hours(11), now: now) == Self.hours(14))
        #expect(outages.runningTime(since: Self.hours(25), now: now) == Self.hours(5))
        #expect(outages.runningTime(since: Self.hours(40), now: now) == 0)
    }

    @Test("the time before the record begins counts as elapsed, but not as running time")
    func beforeStart() {
        let outages = Outages(start: Self.hours(10))
        #expect(outages.elapsed(since: Self.hours(1), now: Self.hours(12)) == Self.hours(11))
        #expect(outages.runningTime(since: Self.hours(1), now: Self.hours(12)) == Self.hours(2))
    }

    @Test("the record begins anew if the stored time of the stop contradicts it", arguments: [5, 50] as [UInt64])
    func contradiction(stoppedAt: UInt64) {
        var outages = Outages(start: Self.hours(10))
        outages.onRestart(stoppedAt: Self.hours(stoppedAt), now: Self.hours(20))
        #expect(outages == Outages(start: Self.hours(20)))
    }

    @Test("only the latest 128 outages are kept, and a forgotten one never counts as running time")
    func bound() {
        var outages = Outages(start: 0)
        for number in UInt64(1)...200 {
            outages.onRestart(stoppedAt: Self.hours(2 * number - 1), now: Self.hours(2 * number))
        }
        #expect(outages.runningTime(since: 0, now: Self.hours(400)) == Self.hours(128))
    }

    @Test("the record is read back from its setting")
    func roundTrip() {
        var outages = Outages(start: Self.hours(10))
        outages.onRestart(stoppedAt: Self.hours(20), now: Self.hours(30))
        #expect(Outages(outages.setting) == outages)
    }

    @Test("a malformed setting is ignored", arguments: ["", "x", "1 2", "1 3 2"])
    func malformed(value: String) {
        #expect(Outages(Stored.Setting(name: Outages.settingName, value: value)) == nil)
    }
}
