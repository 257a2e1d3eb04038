import TestSupport
import Testing

@testable import DunlinClient

@Suite("Choosing the next server")
struct ServerPlanTests {
    private static let servers: [ServerAddress] = ["a", "b", "c"]

    @Test("the client tries each server once per round, and doubles the pause between rounds up to a limit")
    func rounds() {
        var longest = [0.0, 0, 0, 0, 0]
        for seed in 0..<200 as Range<UInt64> {
            var generator = SplitMix64(seed: seed)
            var settings = Reconnect()
            settings.longestPause = .seconds(2)
            var plan = ServerPlan(Self.servers, settings)
            for round in longest.indices {
                var tried: [ServerAddress] = []
                for attempt in 0..<3 {
                    let (server, pause) = plan.next(using: &generator)
                    #expect(attempt == 0 || pause == 0)
                    longest[round] = max(longest[round], pause)
                    tried.append(server)
                    plan.onEnded(server, after: nil, reference: nil)
                }
                #expect(Set(tried) == Set(Self.servers))
            }
        }
        for (found, limit) in zip(longest, [0, 0.5, 1, 2, 2]) { #expect(found <= limit && found >= limit * 0.9) }
    }

    @Test("the client reconnects without a pause after a long-lived connection ends")
    func stable() {
        var generator = SplitMix64(seed: 1)
        var plan = ServerPlan(Self.servers, Reconnect())
        for _ in 0..<9 { plan.onEnded(plan.next(using: &generator).server, after: nil, reference: nil) }
        let (server, pause) = plan.next(using: &generator)
        #expect(pause > 0)
        plan.onEnded(server, after: 60, reference: nil)
        #expect(plan.next(using: &generator).pause == 0)
    }

    @Test("a redirected client first tries the servers in the Server Reference, over the same transport")
    func reference() {
        var generator = SplitMix64(seed: 1)
        var plan = ServerPlan(["mqtts://a"], Reconnect())
        plan.onEnded(plan.next(using: &generator).server, after: 1, reference: "b:8884 nonsense:x c")
        #expect(plan.next(using: &generator).server.description == "mqtts://b:8884")
        #expect(plan.next(using: &generator).server.description == "mqtts://c:8883")
        #expect(plan.next(using: &generator).server == "mqtts://a:8883")
    }
    @Test("the client tries its configured servers before the cluster members that a server announced")
    func members() {
        var generator = SplitMix64(seed: 1)
        var plan = ServerPlan(["mqtt://a", "mqtt://b"], Reconnect())
        let first = plan.next(using: &generator).server
        plan.onEnded(first, after: 60, reference: nil, members: first.others(in: "10.0.0.1:1883 a:1883 10.0.0.2:1884"))
        let round = (0..<4).map { _ in plan.next(using: &generator).server.host }
        #expect(Set(round[..<2]) == ["a", "b"])
        #expect(Set(round[2...]) == ["10.0.0.1", "10.0.0.2"])
    }
}
