import NIOCore
import Testing

@testable import LocalBroker

@Suite("The timer wheel")
struct TimerWheelTests {
    private let start = NIODeadline.uptimeNanoseconds(100_300_000_000)

    @Test("a timer due within two seconds fires at most 1/16 s late, together with other timers due at the same time")
    func near() {
        var wheel = TimerWheel<Int64>()
        for milliseconds in stride(from: Int64(0), to: 2000, by: 7) {
            let due = self.start + .milliseconds(milliseconds)
            let (time, isFirst) = wheel.schedule(milliseconds, at: due, now: self.start)
            #expect(time >= due && time > self.start)
            #expect(time - due <= .microseconds(62_500))
            #expect(isFirst)
            let (again, isFirstAgain) = wheel.schedule(-milliseconds, at: due, now: self.start)
            #expect(again == time && !isFirstAgain)
            #expect(wheel.take(at: time) == [milliseconds, -milliseconds])
            #expect(wheel.take(at: time) == [])
        }
    }

    @Test("a distant timer is checked shortly before it is due, and no check is scheduled in the past")
    func far() {
        var wheel = TimerWheel<Int>()
        let due = self.start + .milliseconds(90_999)
        let (time, _) = wheel.schedule(1, at: due, now: self.start)
        #expect(time < due && due - time < .seconds(1))
        let (soon, _) = wheel.schedule(2, at: due, now: time)
        #expect(soon >= due && soon - due <= .microseconds(62_500))
        let (late, _) = wheel.schedule(3, at: self.start, now: due)
        #expect(late > due && late - due <= .microseconds(62_500))
    }

    @Test("a thousand timers that are due in 10 to 20 seconds wake the event loop at most once a second")
    func shared() {
        var wheel = TimerWheel<Int>()
        let wakes = (0..<1000).filter { number in
            wheel.schedule(number, at: self.start + .milliseconds(Int64(10_000 + 10 * number)), now: self.start).isFirst
        }
        #expect(wakes.count <= 11)
    }

    @Test("a timer that is due in a day is checked fewer than 32 times, and the last check is at its deadline")
    func reach() {
        var reach = TimerReach()
        let due = self.start + .hours(24)
        var looks: [NIODeadline] = [self.start]
        while let last = looks.last, last < due, looks.count < 100 { looks.append(reach.next(until: due, now: last)) }
        #expect(looks.last == due)
        #expect(looks.count < 32)
        #expect(looks[1] - looks[0] == .minutes(1))
        #expect(zip(looks, looks.dropFirst()).allSatisfy { $1 - $0 <= .hours(1) })
    }
}
