import Dunlin
import Testing

@testable import DunlinConsole
@testable import DunlinControl

@Suite("Whether a node can be drained")
struct DrainDecisionTests {
    @Test("draining a node is refused if no other node accepts clients, or if any other node does not respond")
    func reasons() async throws {
        let node = try await ClusterNode.start(.test("a"))
        let status = try await node.statusCollector.respond()
        await node.stop()
        let alone = DrainAssessment(of: status, others: [], missing: [])
        #expect(!alone.possible && alone.reasons == ["no other node is accepting clients"] && alone.servers.isEmpty)
        var other = status
        other.node.name = "b"
        #expect(DrainAssessment(of: status, others: [other], missing: []).possible)
        #expect(DrainAssessment(of: status, others: [other], missing: ["c"]).reasons == ["c is not responding"])
        other.node.acceptsClients = false
        let leaving = DrainAssessment(of: status, others: [other], missing: [])
        #expect(leaving.reasons.count == 2 && leaving.reasons[1].hasPrefix("b is starting or stopping"))
    }
}
