import NIOCore
import TestSupport
import Testing

@testable import LocalBroker

@Suite("Adaptive deferral")
struct DeferralPolicyTests {
    private let start = NIODeadline.uptimeNanoseconds(1_000_000_000)

    /// The share of the time in which deliveries to a subscriber are deferred.
    ///
    /// - Parameter next: the time until the next messages arrive.
    private func deferredShare(
        roundTrip: TimeAmount = .milliseconds(5),
        messages: UInt64 = 1,
        isAdaptive: Bool = true,
        next: (_ isDeferred: Bool, _ elapsed: TimeAmount) -> TimeAmount
    ) -> Double {
        var policy = DeferralPolicy(isAdaptive: isAdaptive)
        var elapsed = TimeAmount.zero
        var deferred = TimeAmount.zero
        var count: UInt64 = 0
        while elapsed < .seconds(30) {
            let isDeferred = roundTrip <= policy.limit
            policy.note(roundTrip: roundTrip)
            count += messages
            let now = self.start + elapsed
            if now >= policy.nextUpdate { policy.update(count: count, now: now) }
            let step = next(isDeferred, elapsed)
            elapsed += step
            if isDeferred { deferred += step }
        }
        return Double(deferred.nanoseconds) / Double(elapsed.nanoseconds)
    }

    @Test("publishers that wait for acknowledgements get a faster disk", arguments: [1, 100] as [UInt64])
    func closedLoop(window: UInt64) {
        let share = self.deferredShare(messages: window) { isDeferred, _ in .milliseconds(isDeferred ? 6 : 2) }
        #expect(share < 0.07)
    }

    @Test("deferral continues if the disk is slower")
    func slowDisk() {
        let share = self.deferredShare { isDeferred, _ in .milliseconds(isDeferred ? 5 : 10) }
        #expect(share > 0.98)
    }

    @Test("independent arrivals are nearly always deferred", arguments: [1, 2, 3] as [UInt64])
    func openLoop(seed: UInt64) {
        var generator = SplitMix64(seed: seed)
        let share = self.deferredShare { _, _ in .microseconds(Int64.random(in: 1...6000, using: &generator)) }
        #expect(share > 0.95)
    }

    @Test("deferral resumes when the waiting publishers are gone")
    func resumes() {
        let share = self.deferredShare { isDeferred, elapsed in
            .milliseconds(isDeferred || elapsed > .seconds(3) ? 5 : 1)
        }
        #expect(share > 0.8)
    }

    @Test("there is no trial at a low rate, at saturation, for nearby subscribers or with fixed timing")
    func noTrial() {
        let shares = [
            self.deferredShare { _, _ in .milliseconds(50) },
            self.deferredShare(messages: 3000) { _, _ in .milliseconds(5) },
            self.deferredShare(roundTrip: .microseconds(200), messages: 50) { _, _ in .milliseconds(5) },
            self.deferredShare(roundTrip: RoundTripEstimate.slow, isAdaptive: false) { _, _ in .milliseconds(5) },
        ]
        #expect(shares == [1, 1, 1, 1])
    }

    @Test("the allowance follows the deferred subscribers only")
    func allowance() {
        var policy = DeferralPolicy(isAdaptive: true)
        policy.note(roundTrip: .milliseconds(5))
        policy.note(roundTrip: RoundTripEstimate.slow)
        policy.update(count: 2, now: self.start)
        #expect(policy.allowance == .milliseconds(14))
        policy.update(count: 2, now: self.start + .seconds(1))
        #expect(policy.allowance == .milliseconds(4))
    }

    @Test("one message a minute is enough to follow a round trip, and a single stall is tolerated")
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

    @Test("a subscriber that stops acknowledging becomes slow")
    func silent() {
        var estimate = RoundTripEstimate()
        estimate.beginSample(of: 1, now: self.start)
        estimate.endSample(now: self.start)
        for message: UInt64 in 2...5 { estimate.beginSample(of: message, now: estimate.nextSample) }
        #expect(estimate.value > DeferralPolicy.roundTripMax)
    }

    @Test("one timer covers many deliveries, and a late one does not pause deferral")
    func timer() {
        var deferred = DeferredDeliveries<Int>()
        for message: UInt64 in 1...20 { _ = deferred.add(.test(message: message), now: self.start) { _ in } }
        var entries: [JournalEntry] = []
        var waiters: [Int] = []
        deferred.endTick(1, allowance: .milliseconds(5), now: self.start)
        deferred.takeLate(now: self.start + .milliseconds(5), &entries, &waiters)
        #expect(entries.isEmpty)
        let later = self.start + .milliseconds(6)
        deferred.takeLate(now: later, &entries, &waiters)
        #expect(entries.count == 20)
        for message: UInt64 in 21...40 { _ = deferred.add(.test(message: message), now: later) { _ in } }
        for message: UInt64 in 21...39 { _ = deferred.finish(session: 1, message: message) }
        deferred.endTick(2, allowance: .milliseconds(5), now: later)
        #expect(deferred.timerDue == later + DeferredDeliveries<Int>.delayMax)
    }
}
