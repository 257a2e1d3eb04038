import NIOCore
import Support
import Testing

@Suite("A limit on events per interval")
struct WindowedRateLimitTests {
    private let start = NIODeadline.uptimeNanoseconds(1_000_000_000)

    @Test("a log rate limit allows one line per interval, and reports the suppressed count with the next line")
    func one() {
        var rateLimit = WindowedRateLimit(in: .seconds(10))
        let lines = [0, 0, 9, 10, 19, 30, 31, 40].map { rateLimit.takeLine(self.start + .seconds($0)) }
        #expect(lines == [0, nil, nil, 2, nil, 1, nil, 1])
    }

    @Test("a log rate limit of 100 allows 100 lines per interval, and counts the rest as suppressed")
    func many() {
        var rateLimit = WindowedRateLimit(limit: 100, in: .seconds(10))
        let lines = (0..<130).map { _ in rateLimit.takeLine(self.start + .seconds(5)) }
        #expect(lines == (0..<130).map { $0 < 100 ? 0 : nil })
        let later = [14, 15, 15].map { rateLimit.takeLine(self.start + .seconds($0)) }
        #expect(later == [nil, 31, 0])
    }

    @Test("a rate limit whose allowance is used up reports that it is exhausted until its interval ends")
    func spent() {
        var rateLimit = WindowedRateLimit(limit: 2, in: .seconds(1))
        #expect(!rateLimit.isExhausted(self.start))
        let taken = (0..<3).map { _ in rateLimit.take(self.start) }
        #expect(taken == [true, true, false])
        #expect(rateLimit.isExhausted(self.start + .milliseconds(999)))
        #expect(!rateLimit.isExhausted(self.start + .seconds(1)))
    }
}
