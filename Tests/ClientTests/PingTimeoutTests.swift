import NIOCore
import Testing

@testable import DunlinClient

@Suite("Waiting for PINGRESP")
struct PingTimeoutTests {
    /// Returns the second in which a timeout of 10 s expires, if `ahead` bytes precede PINGREQ.
    private func expiry(ahead: Int = 100_000, delivered: (_ second: Int) -> Int) -> Int? {
        let start = NIODeadline.uptimeNanoseconds(0)
        var timeout = PingTimeout(.seconds(10), acknowledgedBytes: 500, undeliveredBytes: ahead, now: start)
        return (1...1000).first { second in
            let now = start + .seconds(Int64(second))
            return timeout.hasExpired(acknowledgedBytes: UInt64(500 + delivered(second)), now: now)
        }
    }

    @Test("the client's ping timeout starts once the bytes that precede PINGREQ have been delivered")
    func upload() {
        #expect(self.expiry { $0 * 1000 } == 111)
    }

    @Test("the client's ping times out if the data that was sent before PINGREQ stops making progress")
    func stalled() {
        #expect(self.expiry { min($0, 20) * 1000 } == 31)
    }

    @Test("bytes that the client sends after PINGREQ do not extend its ping timeout")
    func laterBytes() {
        #expect(self.expiry(ahead: 0) { $0 * 1000 } == 11)
    }
}
