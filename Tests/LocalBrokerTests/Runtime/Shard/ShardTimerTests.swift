import NIOCore
import TestSupport
import Testing

@testable import LocalBroker

@Suite("Timers of a shard")
struct ShardTimerTests {
    @Test("2,000 sessions that expire at the same time all end, in several turns of the event loop")
    func massExpiry() async throws {
        try await TestBroker.run { broker in
            let bound = try #require(broker.broker.shards.first)
            let expiredInFirstTurn = try await bound.eventLoop.submit { () -> UInt64 in
                let shard = bound.value
                var time = NIODeadline.distantPast
                for number in 0..<2_000 {
                    let clientID = ClientID(text: "client-\(number)")
                    guard let location = shard.shared.directory.claimFree(clientID, shard: shard.index, userName: nil)
                    else { continue }
                    let session = shard.makeSession(clientID, location: location, SessionLifecycle(.present))
                    session.timers.end(at: shard.now)
                    let timer = Shard.Timer.session(token: location.token, generation: 0, slot: session.slot)
                    time = shard.schedule(timer, at: shard.now)
                }
                shard.onTimers(at: time)
                return shard.statistics.sessionsExpired
            }.get()
            #expect((1..<1_000).contains(expiredInFirstTurn))
            try await eventually("all sessions have ended") { broker.sessionCount == 0 }
            #expect(await broker.statistics.sessionsExpired == 2_000)
        }
    }
}
