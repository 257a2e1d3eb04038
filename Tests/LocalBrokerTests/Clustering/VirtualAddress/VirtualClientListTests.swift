import TestSupport
import Testing

@testable import LocalBroker

@Suite("The list of clients at the virtual address")
struct VirtualClientListTests {
    @Test("the pages of the virtual address's client list contain each client of every shard once, in order")
    func pages() async throws {
        try await TestBroker.run { broker in
            broker.broker.observeClients(at: [127, 0, 0, 1]) { _, _ in }
            var connections: [TestClient] = []
            for number in 0..<11 { connections.append(try await broker.connect("client-\(number)")) }
            var pages: [[VirtualClient]] = []
            for _ in 0..<7 {
                let last = pages.joined().last?.number ?? 0
                pages.append(await broker.broker.virtualClients(after: last, limit: 2))
            }
            #expect(pages.map(\.count) == [2, 2, 2, 2, 2, 1, 0])
            let all = await broker.broker.virtualClients()
            #expect(pages.joined().map(\.id) == all.map(\.id))
            for connection in connections { try await connection.disconnect() }
        }
    }
}
