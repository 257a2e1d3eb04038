import Testing

@testable import Cluster
@testable import DunlinClusterCore

@Suite("Which replica node promotes its replica")
struct PromotionOrderTests {
    private let primary = NodeID(name: "owner", epoch: 7)
    private let replicaNodes = ["a", "b", "c"].map { NodeID(name: $0, epoch: 1) }

    private func order(at own: String) -> PromotionOrder {
        var order = PromotionOrder(own: own)
        order.onReplicaNodes(self.replicaNodes, of: self.primary)
        return order
    }

    @Test(
        "the first live node in the promotion order promotes its replica, and an unlisted node comes last",
        arguments: 0...3
    )
    func first(dead: Int) {
        let living = Array(["a", "b", "c", "new"].dropFirst(dead))
        let opening = living.filter { self.order(at: $0).isNext(for: self.primary) { living.contains($0.name) } }
        #expect(opening == [living[0]])
    }

    @Test("a node that has lost its replica is skipped in the promotion order")
    func declined() {
        var order = self.order(at: "b")
        #expect(order.dependentPrimaries == [self.primary])
        order.onNoReplica(of: self.primary, at: "a")
        #expect(order.isNext(for: self.primary) { _ in true })
    }

    @Test("the order in which replica nodes promote their replicas is kept when the primary restarts")
    func restarted() {
        var order = self.order(at: "b")
        order.onReplicaNodes([], of: NodeID(name: "owner", epoch: 8))
        #expect(!order.isNext(for: self.primary) { _ in true })
    }
}
