import NIOCore
import Testing

@testable import Support

struct AlignedTimerTests {
    @Test(
        "an aligned timer fires at the next multiple of its interval that is more than half an interval away",
        arguments: [(30, 230), (31, 230), (129, 230), (130, 430), (231, 430), (1_425, 1_630)]
    )
    func runsAtMultiplesAndNeverTwiceInARow(now: Int64, expected: Int64) {
        func time(_ milliseconds: Int64) -> NIODeadline { .distantPast + .milliseconds(milliseconds) }
        #expect(AlignedTimer.deadline(after: time(now), every: .milliseconds(200), since: time(30)) == time(expected))
    }
}
