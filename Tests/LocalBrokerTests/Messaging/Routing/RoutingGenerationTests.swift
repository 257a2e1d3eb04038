import Testing

@testable import LocalBroker

@Suite("Routing table: generations")
struct RoutingGenerationTests {
    private let table = RoutingTable(readers: 2, seed: 1)

    private func generation(_ reader: RoutingReader) -> UInt64 {
        reader.enter()
        defer { reader.leave() }
        return reader.sessionGeneration
    }

    @Test("the routing table's generation number increases when a session's routes change, but not when a peer's do")
    func changes() {
        let reader = self.table.reader(0)
        let steps: [([RouteOperation], UInt64)] = [
            ([.add("a", sessionID(1))], 1),
            ([.updatePeer(peerID(1), [RouteChange("a", 1)])], 1),
            ([.add("a", sessionID(1), qos: 1)], 2),
            ([.retarget(filter: octets("a"), from: sessionID(1), to: sessionID(2, shard: 1))], 3),
            ([.replacePeer(peerID(1), [RouteChange("b", 1)])], 3),
            ([.removePeer(peerID(1))], 3),
            ([], 3),
            ([.updatePeer(peerID(2), [RouteChange("a", 1)]), .drop("a", sessionID(2, shard: 1))], 4),
        ]
        for (operations, expected) in steps {
            self.table.apply(operations)
            #expect(self.generation(reader) == expected)
        }
    }

    @Test("the routing table's generation number stays the same throughout a read, even if the table is updated")
    func views() {
        let early = self.table.reader(0)
        let late = self.table.reader(1)
        early.enter()
        self.table.apply([.add("a", sessionID(1))])
        self.table.apply([.add("a", sessionID(2))])
        #expect(self.generation(late) == 1)
        #expect(early.sessionGeneration == 0)
        early.leave()
        #expect(self.table.poll())
        #expect(self.generation(early) == 2)
    }
}
