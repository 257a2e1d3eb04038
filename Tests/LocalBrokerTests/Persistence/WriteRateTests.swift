import NIOCore
import Testing

@testable import LocalBroker

struct WriteRateTests {
    @Test("the rate of bytes written to storage per day reflects only the last 24 hours")
    func itFollowsTheLastDay() {
        var rate = WriteRate()
        let daily = (0...72).map { (hour: Int64) in
            rate.bytesPerDay(total: 500 + UInt64(min(hour, 48)) * 36_000, now: .uptimeNanoseconds(0) + .hours(hour))
        }
        #expect([0, 1, 48, 60, 72].map { daily[$0] } == [0, 864_000, 864_000, 432_000, 0])
    }
}
