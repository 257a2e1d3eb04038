import DunlinBridgeCore
import NIOCore
import Testing

struct WireUsageTests {
    @Test("the estimate leaves out the first handshake, and follows a change of the traffic within two days")
    func estimate() {
        var (usage, now) = (WireUsage(), NIODeadline.uptimeNanoseconds(1))
        usage.restart(now: now)
        usage.add(5000, now: now + .seconds(1))
        #expect(usage.bytesPerMonth(now: now + .seconds(69)) == nil)
        #expect(usage.bytesPerMonth(now: now + .seconds(70)) == 0)
        for (bytes, minutes) in [(200, 60), (200, 5 * 1440), (3000, 2 * 1440 + 1)] {
            for _ in 0..<minutes {
                now = now + .minutes(1)
                usage.add(bytes, now: now)
            }
            #expect((bytes * 43_000...bytes * 43_400).contains(usage.bytesPerMonth(now: now) ?? 0))
        }
        #expect(usage.bytes == 5000 + 200 * (60 + 5 * 1440) + 3000 * (2 * 1440 + 1))
    }
}
