import LocalBroker
import Testing

@testable import DunlinConsole
@testable import DunlinControl

@Suite("Cluster history")
struct ClusterHistoryTests {
    private func point(_ value: Double, seconds: Double = 10) -> [Double] {
        Array(repeating: value * seconds, count: 7) + [seconds]
    }

    private func combine(_ nodes: [[Double]]..., missing: [UnavailableNode] = []) -> ClusterHistory {
        let responses = nodes.map { HistoryRequest.Response(points: $0, totals: ["queued": 2, "retained": 5]) }
        return ClusterHistory(.hour, end: 0, responses: responses, missing: missing)
    }

    @Test("the cluster history sums the nodes' values, except for retained messages, where it takes the maximum")
    func sums() throws {
        let history = self.combine([[], self.point(1), self.point(2)], [[], [], self.point(3)])
        let sent = try #require(history.series["sent"])
        let retained = try #require(history.series["retained"])
        #expect(Array(sent.prefix(3)) == [nil, 1, 5])
        #expect(Array(retained.prefix(3)) == [nil, 1, 3])
        #expect(history.partial == [1])
        #expect(history.totals == ["queued": 4, "retained": 5])
    }

    @Test("the cluster's connection history counts clients only once when they migrate to a new node")
    func migration() throws {
        let history = self.combine([self.point(90)], [self.point(100, seconds: 1)])
        let connections = try #require(history.series["connections"])
        #expect(connections[0] == 100)
    }

    @Test("a point of the cluster history is marked as partial if a node is missing or its data is malformed")
    func partial() {
        #expect(self.combine([self.point(1)], missing: [UnavailableNode(name: "b", reason: .old)]).partial == [0])
        #expect(self.combine([self.point(1)], [[1, 2]]).partial == [0])
    }
}
