import Testing

@testable import LocalBroker

@Suite("Downtime before a boot")
struct DowntimeTests {
    private let last: UInt64 = 1_800_000_000_000
    private let day: UInt64 = 86_400_000
    private let brief: UInt64 = 300_000

    @Test("downtime counts towards session expiry only once the system date is stable and no peer contradicts it")
    func confirmation() {
        let date = self.last + 400 * self.day
        var downtime = Downtime(lastDate: self.last, date: date)
        #expect(downtime.onTime(elapsed: 1_000, date: date + 1_000, peerDates: []) == .init())
        #expect(
            downtime.onTime(elapsed: self.brief, date: date + self.brief, peerDates: [self.last + self.brief])
                == .init()
        )
        let rest = 400 * self.day - self.brief
        #expect(
            downtime.onTime(elapsed: self.brief, date: date + self.brief, peerDates: [0])
                == .init(messages: rest, sessions: rest)
        )
    }

    @Test(
        "a forward correction of the system date counts as downtime only within a day of the broker's start",
        arguments: [false, true]
    )
    func correction(isLate: Bool) {
        var downtime = Downtime(lastDate: self.last, date: 0)
        let elapsed = isLate ? 2 * self.day : 1_000
        let increase = downtime.onTime(elapsed: elapsed, date: self.last + 3 * self.day + elapsed, peerDates: [])
        #expect(increase.sessions == (isLate ? 0 : 3 * self.day))
        #expect(increase.messages == increase.sessions)
    }

    @Test("a restarted broker assumes no downtime if the system date was known to be behind when it last ran")
    func doubtfulDate() {
        let behind = self.last - 30 * self.day
        let stored = [
            Downtime(lastDate: self.last, date: behind).dateToStore(behind, peerDates: []),
            Downtime().dateToStore(behind, peerDates: [self.last]), Downtime().dateToStore(0, peerDates: []),
        ]
        for date in stored {
            var next = Downtime(lastDate: date, date: self.last)
            #expect(next.assumedMilliseconds == 0)
            #expect(next.onTime(elapsed: self.day, date: self.last + self.day, peerDates: []) == .init())
        }
    }
}
