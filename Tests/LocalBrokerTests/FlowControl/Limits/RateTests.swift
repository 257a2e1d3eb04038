import NIOCore
import Testing

@testable import DunlinAuth
@testable import LocalBroker

@Suite("Rates and bursts")
struct RateTests {
    private let start = NIODeadline.uptimeNanoseconds(1_000_000_000)

    @Test("a token bucket allows a burst without delay, and then enforces its rate")
    func burst() {
        var bucket = TokenBucket(.init(perSecond: 10, burst: 3), now: self.start)
        for _ in 0..<3 {
            #expect(bucket.delay(now: self.start) == .zero)
            bucket.spend(1, now: self.start)
        }
        #expect(bucket.delay(now: self.start) == .milliseconds(100))
        #expect(bucket.delay(now: self.start + .milliseconds(60)) == .milliseconds(40))
        #expect(bucket.delay(now: self.start + .milliseconds(100)) == .zero)
    }

    @Test("overdrawing a token bucket delays the next operation until the excess is repaid")
    func debt() {
        var bucket = TokenBucket(.init(perSecond: 10, burst: 10), now: self.start)
        bucket.spend(30, now: self.start)
        #expect(bucket.delay(now: self.start) == .milliseconds(2100))
        #expect(bucket.delay(now: self.start + .milliseconds(2100)) == .zero)
    }

    @Test("an idle token bucket accumulates at most one burst, and gains nothing from a clock that goes back")
    func pause() {
        var bucket = TokenBucket(.init(perSecond: 1000, burst: 2), now: self.start)
        let later = self.start + .hours(1)
        bucket.spend(3, now: later)
        #expect(bucket.delay(now: later) == .milliseconds(2))
        #expect(bucket.delay(now: self.start) == .milliseconds(2))
    }

    @Test("a client with both a message rate limit and a byte rate limit is delayed by the stricter of the two")
    func client() throws {
        let configuration = BrokerConfiguration.test {
            $0.clientMessageRate = .init(perSecond: 10, burst: 1)
            $0.clientByteRate = .init(perSecond: 1000)
        }
        let rate = try #require(ClientRate(configuration, now: self.start))
        #expect(rate.spend(messages: 1, bytes: 100, now: self.start) == .milliseconds(100))
        #expect(rate.spend(messages: 0, bytes: 1900, now: self.start) == .milliseconds(1001))
        #expect(ClientRate(.test(), now: self.start) == nil)
    }
}

@Suite("Clients that reconnect too often")
struct FlapDetectorTests {
    private func detector() -> FlapDetector {
        FlapDetector(.init(connects: 3, within: .seconds(10), holdOff: .seconds(60)))
    }

    private func connects(
        _ detector: inout FlapDetector,
        _ id: String = "a",
        user: String? = nil,
        at seconds: Double...
    ) -> [Bool] {
        let client = FlapDetector.Client(id: ClientID(text: id), userName: user.map { UserName($0) })
        return seconds.map {
            detector.allowsConnect(of: client, now: .uptimeNanoseconds(UInt64($0 * 1_000_000_000)))
        }
    }

    @Test("a user who is refused for connecting too often does not block another user with the same client ID")
    func users() {
        var detector = self.detector()
        #expect(self.connects(&detector, user: "bob", at: 0, 0, 0, 0) == [true, true, true, false])
        #expect(self.connects(&detector, user: "alice", at: 0) == [true])
        #expect(self.connects(&detector, at: 0) == [true])
    }

    @Test("a client that connects too often is refused until the configured hold-off time has passed")
    func heldOff() {
        var detector = self.detector()
        #expect(self.connects(&detector, at: 0, 1, 2, 3.9, 4, 63.8) == [true, true, true, false, false, false])
        #expect(self.connects(&detector, "b", at: 4) == [true])
        #expect(self.connects(&detector, at: 63.9, 64, 65, 66) == [true, true, true, false])
    }

    @Test("a client that reconnects repeatedly but stays within the connect rate limit is never refused")
    func slow() {
        var detector = self.detector()
        #expect(self.connects(&detector, at: 0, 5, 9, 10, 15, 19, 20) == Array(repeating: true, count: 7))
    }

    @Test("when the table of recent connects per client is full, it evicts expired entries but keeps blocked clients")
    func bounded() {
        var detector = self.detector()
        #expect(self.connects(&detector, "held", at: 0, 0, 0, 0) == [true, true, true, false])
        for number in 0..<20_000 {
            #expect(self.connects(&detector, "\(number)", at: 1) == [true])
        }
        #expect(detector.count == FlapDetector.countMax)
        #expect(self.connects(&detector, "new", at: 5, 5, 5, 5) == [true, true, true, true])
        #expect(self.connects(&detector, "newer", at: 12, 12, 12, 12) == [true, true, true, false])
        #expect(detector.count == 2)
        #expect(self.connects(&detector, "held", at: 12) == [false])
    }
}

@Suite("Log lines about limits")
struct LimitLineTests {
    @Test("reaching a broker limit is logged at most once every ten seconds per limit, with the number of occurrences")
    func lines() {
        var limits = ShardLimits(BrokerConfiguration.test())
        let start = NIODeadline.uptimeNanoseconds(1)
        #expect(limits.takeLine(about: .connections, now: start) == 1)
        #expect(limits.takeLine(about: .connections, now: start) == nil)
        #expect(limits.takeLine(about: .connections, now: start + .seconds(9)) == nil)
        #expect(limits.takeLine(about: .memory, now: start + .seconds(9)) == 1)
        #expect(limits.takeLine(about: .connections, now: start + .seconds(10)) == 3)
    }

    @Test("each broker limit has its own counter in the shard statistics")
    func counters() {
        #expect(Set(Limit.allCases.map(\.counter)).count == Limit.allCases.count)
        var sum = ShardStatistics()
        var part = ShardStatistics()
        for limit in Limit.allCases { part[keyPath: limit.counter] += 1 }
        sum += part
        for limit in Limit.allCases { #expect(sum[keyPath: limit.counter] == 1, "\(limit)") }
    }
}
