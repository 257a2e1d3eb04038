import NIOCore
import Testing

@testable import LocalBroker

@Suite("Backpressure and disk shares with default limits")
struct QueuePacingTests {
    private static func time(_ milliseconds: Int) -> NIODeadline {
        .uptimeNanoseconds(UInt64(100_000 + milliseconds) * 1_000_000)
    }

    /// Returns, for each second, whether publishers are under backpressure while a client reads at the given rate.
    private func waits(rates: [Int], isBacklog: Bool = false) -> [Bool] {
        var pacing = QueuePacing()
        if !isBacklog { pacing.onShortQueue() }
        var (taken, lastTaken, now) = (0, 0, 0)
        return rates.map { rate in
            for _ in 0..<10 {
                now += 100
                taken += rate / 10
                if rate > 0 { lastTaken = now }
                pacing.onLongQueue(
                    (0, 90_000 - taken),
                    limit: (64 << 20, 100_000),
                    isFull: false,
                    taken: (0, taken),
                    lastTaken: Self.time(lastTaken),
                    now: Self.time(now)
                )
            }
            return pacing.isSlowing
        }
    }

    @Test("a subscriber with a long queue keeps slowing publishers if it briefly stops reading, but not if it stalls")
    func pauses() {
        #expect(self.waits(rates: [150, 150, 0, 0, 150]).allSatisfy { $0 })
        #expect(self.waits(rates: [150, 0, 0, 0, 0, 0, 0, 150]).suffix(2) == [false, true])
    }

    @Test("a subscriber's queue does not slow publishers if the subscriber is very slow or its backlog is shrinking")
    func needless() {
        #expect(self.waits(rates: [20, 20, 20, 20]).suffix(2) == [false, false])
        #expect(self.waits(rates: [4_500, 4_500], isBacklog: true) == [false, false])
    }

    @Test(
        "backpressure from a subscriber's queue does not delay a publisher of up to 100 small messages a second",
        arguments: [10, 5]
    )
    func floor(interval: Int) {
        var floor = PublisherFloor()
        let delays = (0..<1_000).map { number in
            floor.onMessage(bytes: 200)
            return floor.delay(at: Self.time(number * interval))
        }
        #expect(delays.contains { $0 > .zero } == (interval < 10))
    }

    @Test("the offline queue limit does not fall while a migrating queue temporarily takes extra disk space")
    func moving() {
        var space = QueueSpace()
        func limit(at minute: Int, own: Int, replica: Int, isDeleting: Bool = false) -> Int {
            let (free, now) = (1000 - own - replica, Self.time(minute * 60_000))
            space.onDatabase(size: own, used: own, free: free, hasObsoleteQueues: isDeleting, now: now)
            space.onReplicas(size: replica, used: replica, free: free, now: now)
            return space.limits.offline
        }
        #expect((0...30).map { limit(at: $0, own: 200, replica: 100) }.last == 300)
        #expect(limit(at: 31, own: 300, replica: 100) == 300)
        #expect(limit(at: 32, own: 300, replica: 300, isDeleting: true) == 300)
        #expect(limit(at: 33, own: 500, replica: 300, isDeleting: true) == 300)
        #expect(limit(at: 34, own: 350, replica: 0) == 250)
    }

    @Test("the offline queue limit falls after a lasting loss of free disk space, but not after a brief one")
    func space() {
        var space = QueueSpace()
        space.onDatabase(size: 0, used: 0, free: 1_000_000, now: Self.time(0))
        space.onDatabase(size: 0, used: 0, free: 1_000, now: Self.time(3_600_000))
        #expect(space.limits.offline == 600_000)
        space.onDatabase(size: 0, used: 0, free: 1_000, now: Self.time(7_200_000))
        #expect(space.limits.offline == 600)
    }

    @Test("queues are crowded out if the free space and the database's free pages fall below 5 % or half the reserve")
    func crowdedOut() {
        var space = QueueSpace()
        func isCrowdedOut(used: Int, free: Int, reserve: Int = 0) -> Bool {
            space.onDatabase(size: 950, used: used, free: free, reserve: reserve, now: Self.time(0))
            return space.isCrowdedOut
        }
        #expect(!isCrowdedOut(used: 950, free: 50))
        #expect(isCrowdedOut(used: 950, free: 40))
        #expect(!isCrowdedOut(used: 850, free: 0, reserve: 200))
        #expect(isCrowdedOut(used: 851, free: 0, reserve: 200))
    }
}
