import Protocol
import TestSupport
import Testing

@testable import LocalBroker

@Suite("Subscribers that stop acknowledging")
struct SilentSubscriberTests {
    @Test("a client is reported once, and only if the same message stays unacknowledged")
    func review() {
        var subscribers = SilentSubscribers()
        let reported = (1...5).map { subscribers.review([1: 7, 2: UInt16($0)].merging($0 == 2 ? [:] : [3: 7]) { $1 }) }
        #expect(reported == [[], [], [1], [], [3]])
    }

    @Test("the log names a client that does not acknowledge")
    func log() async throws {
        let log = LogLines()
        var configuration = BrokerConfiguration.hooked { _ in }
        configuration.logger = log.logger
        try await TestBroker.run(configuration) { broker in
            let client = try await broker.connect("silent")
            try await client.subscribe("t", .atLeastOnce)
            try await broker.connect("publisher").publish("t", "x")
            _ = try await client.expectMessage("t", "x", .atLeastOnce, acknowledges: false)
            for _ in 1...3 { _ = try await broker.connection(of: "silent") { SilentSubscribers.review($0.shard) } }
            #expect(log.lines(with: "has not acknowledged", "silent").count == 1)
        }
    }
}
