import NIOCore
import Testing

@testable import LocalBroker

@Suite("Keeping a slow subscriber under backpressure")
struct SlowListingHoldTests {
    private let start: NIODeadline = .uptimeNanoseconds(1_000_000_000)

    @Test("the hold grows with the number of filters, up to a second", arguments: [20: 1, 2_000: 100, 100_000: 1_000])
    func duration(filterCount: Int, milliseconds: Int) {
        let hold = SlowListingHold(filterCount: filterCount, waitingCount: 1_000, now: self.start)
        let end = self.start + .milliseconds(Int64(milliseconds))
        #expect(hold.applies(waitingCount: 999, now: end - .nanoseconds(1)))
        #expect(!hold.applies(waitingCount: 999, now: end))
    }

    @Test("the hold ends once the subscriber has taken half of its queue")
    func shortQueue() {
        let hold = SlowListingHold(filterCount: 20_000, waitingCount: 1_000, now: self.start)
        #expect(hold.applies(waitingCount: 501, now: self.start))
        #expect(!hold.applies(waitingCount: 500, now: self.start))
    }
}
