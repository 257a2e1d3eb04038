import NIOCore
import Testing

@testable import Gossip

@Suite("The timer of a node without dead members")
struct IdleTimerTests {
    @Test("without dead members, the gossip timer fires only for probes and state exchanges")
    func wakeUps() throws {
        let address = try #require(NodeAddress(bytes: [10, 0, 0, 2], port: 7_946))
        let settings = GossipCore.Settings(name: "me", address: address, bootEpoch: 1, incarnation: 1, randomSeed: 1)
        let start = NIODeadline.uptimeNanoseconds(1)
        var core = GossipCore(settings, now: start)
        while core.nextDeadline < start + .seconds(10) { _ = core.onTimer(now: core.nextDeadline) }
        for _ in 0..<100 {
            #expect(core.nextDeadline == min(core.nextProbe, core.nextPushPull))
            _ = core.onTimer(now: core.nextDeadline)
        }
    }
}
