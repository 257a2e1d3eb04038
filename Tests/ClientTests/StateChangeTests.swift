import LocalBroker
import Testing

@testable import DunlinClient

@Suite("The causes of a client's state changes", .timeLimit(.minutes(2)))
struct StateChangeTests {
    @Test("a consumer that reads late still learns why each connection ended")
    func causes() async throws {
        try await TestServer.run { server in
            let changes = try await MQTTClient.withClient(server.client("c")) { client in
                try await client.publish(Message("a", "x", qos: .atLeastOnce))
                let changes = client.states.changes
                _ = await server.broker.disconnect("c", .administrativeAction, text: "maintenance")
                _ = await changes.dropFirst().first { $0.state == .connected }
                return changes
            }
            var all: [MQTTStateChange] = []
            for await change in changes { all.append(change) }
            try #require(all.map(\.state) == [.connected, .connecting, .waiting, .connecting, .connected, .ended])
            #expect(all.map(\.cause?.code) == [nil, .notConnected, nil, nil, nil, .ended])
            #expect(all[1].cause?.reason == .administrativeAction)
            #expect(all[1].cause?.description.contains("maintenance") == true)
        }
    }

    @Test("the last change has the error that stopped the client")
    func takeover() async throws {
        try await TestServer.run { server in
            let client = MQTTClient(server.client("c"))
            let running = Task { try await client.run() }
            try await client.waitForConnection()
            try await MQTTClient.withClient(server.client("c")) { try await $0.waitForConnection() }
            let error = await #expect(throws: MQTTError.self) { try await running.value }
            #expect(error?.reason == .sessionTakenOver)
            var iterator = client.states.changes.makeAsyncIterator()
            #expect(await iterator.next() == MQTTStateChange(state: .ended, cause: error))
            #expect(await iterator.next() == nil)
        }
    }

    @Test("a consumer that falls too far behind gets the newest changes")
    func overflow() async {
        let feed = StateFeed()
        let changes = MQTTStates(feed: feed).changes
        for number in 1...100 { feed.set(number < 100 ? .connecting : .ended, cause: MQTTError(.ended, "\(number)")) }
        var causes: [String?] = []
        for await change in changes { causes.append(change.cause?.description) }
        #expect(causes == (37...100).map { "\($0)" })
    }
}
