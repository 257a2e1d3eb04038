import NIOCore
import TestSupport
import Testing

@testable import LocalBroker

@Suite("Adaptive deferral")
struct DeferralPolicyTests {
    private let start = NIODeadline.uptimeNanoseconds(1_000_000_000)

    @Test("while a publisher waits for acknowledgements, writes are deferred only for low-latency subscribers")
    func waitingPublisher() {
        var policy = DeferralPolicy()
        policy.update(hasWaitingPublisher: true, count: 0, now: self.start)
        #expect(policy.limit == DeferralPolicy.nearbyRoundTrip)
        policy.update(hasWaitingPublisher: false, count: 0, now: self.start)
        #expect(policy.limit == DeferralPolicy.roundTripMax)
    }

    @Test("a busy shard keeps deferring writes even if a publisher is waiting for acknowledgements")
    func busyShard() {
        var policy = DeferralPolicy()
        policy.update(hasWaitingPublisher: true, count: 0, now: self.start)
        policy.update(hasWaitingPublisher: true, count: 5000, now: self.start + .milliseconds(100))
        #expect(policy.limit == DeferralPolicy.roundTripMax)
        #expect(policy.hasWaitingPublisher)
        policy.update(hasWaitingPublisher: true, count: 5100, now: self.start + .milliseconds(200))
        #expect(policy.limit == DeferralPolicy.nearbyRoundTrip)
    }

    @Test("subscribers that are too slow for deferred writes do not lengthen the time for which writes are deferred")
    func allowance() {
        var policy = DeferralPolicy()
        policy.note(roundTrip: .milliseconds(5))
        policy.note(roundTrip: RoundTripEstimate.slow)
        policy.update(hasWaitingPublisher: false, count: 0, now: self.start)
        #expect(policy.allowance == .milliseconds(14))
        policy.update(hasWaitingPublisher: false, count: 0, now: self.start + .seconds(1))
        #expect(policy.allowance == .milliseconds(4))
    }

    @Test("a subscriber still qualifies for deferred writes after one slow round trip, but not after several")
    func estimate() {
        var estimate = RoundTripEstimate()
        #expect(estimate.value > DeferralPolicy.roundTripMax)
        var now = self.start
        var isFast: [Bool] = []
        for milliseconds: Int64 in [5, 3000, 50, 50, 5] {
            now = now + .seconds(60)
            estimate.beginSample(of: 1, now: now)
            estimate.endSample(now: now + .milliseconds(milliseconds))
            isFast.append(estimate.value <= DeferralPolicy.roundTripMax)
        }
        #expect(isFast == [true, true, false, false, true])
    }

    @Test("a subscriber that stops acknowledging messages no longer qualifies for deferred writes")
    func silent() {
        var estimate = RoundTripEstimate()
        estimate.beginSample(of: 1, now: self.start)
        estimate.endSample(now: self.start)
        for message: UInt64 in 2...5 { estimate.beginSample(of: message, now: estimate.nextSample) }
        #expect(estimate.value > DeferralPolicy.roundTripMax)
    }

    @Test("overdue deferred deliveries are stored, and later deliveries can still be deferred for the maximum delay")
    func timer() {
        var deferred = DeferredDeliveries<Int>()
        for message: UInt64 in 1...20 { _ = deferred.add(.test(message: message)) { _ in } }
        var entries: [JournalEntry] = []
        var waiters: [Int] = []
        deferred.endTick(1, allowance: .milliseconds(5), now: self.start)
        deferred.takeLate(now: self.start + .milliseconds(5), &entries, &waiters)
        #expect(entries.isEmpty)
        let later = self.start + .milliseconds(6)
        deferred.takeLate(now: later, &entries, &waiters)
        #expect(entries.count == 20)
        for message: UInt64 in 21...40 { _ = deferred.add(.test(message: message)) { _ in } }
        for message: UInt64 in 21...39 { _ = deferred.finish(session: 1, message: message) }
        deferred.endTick(2, allowance: .milliseconds(5), now: later)
        #expect(deferred.timerDue == later + DeferredDeliveries<Int>.delayMax)
    }
}
