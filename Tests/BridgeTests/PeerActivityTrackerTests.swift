import DunlinBridgeCore
import NIOCore
import Testing

@Suite("What a node knows about other users of a bridge's remote session")
struct PeerActivityTrackerTests {
    @Test("a bridge assumes that its remote session is not used by an unreachable node that is barred from the bridge")
    func excluded() {
        var node = PlacementDriver()
        node.poll(["excluded": PlacementReport()])
        node.absences.unreachable = ["excluded"]
        node.poll([:])
        #expect(node.history.activity == PeerActivity())
    }

    @Test("a bridge assumes that a node that was proven dead cannot use its remote session until that node restarts")
    func provenDeath() {
        var node = PlacementDriver()
        node.poll(["a": .active])
        node.poll(["a": nil])
        node.absences = .init(unreachable: ["a"], ended: ["a"])
        node.poll([:])
        node.history.onStart()
        node.absences.ended = []
        node.poll([:])
        #expect(node.history.activity == PeerActivity(hasPeers: true, isTakeover: true))
        node.history.onStart()
        #expect(!node.history.activity.isTakeover)

        // The proof that the member's process had ended does not apply to its next process.
        node.poll(["a": .standby])
        node.poll([:])
        #expect(node.history.activity.isPeerUnreachable)
    }

    @Test(
        "a bridge assumes that an unreachable node may use its remote session until that node returns or is forgotten",
        arguments: [false, true]
    )
    func partition(returns: Bool) {
        var node = PlacementDriver(own: .active)
        node.poll(["a": .standby])
        for _ in 0..<3 { node.poll(["a": nil]) }
        #expect(node.history.activity.lastContested == nil)
        node.poll(["a": nil])
        #expect(node.history.activity.isPeerUnreachable)
        node.poll([:])
        #expect(node.history.activity.isPeerUnreachable)

        if !returns { node.absences.ended = ["a"] }
        let end = node.now + .seconds(1)
        for _ in 0..<3 { node.poll(returns ? ["a": .standby] : [:]) }
        #expect(node.history.activity == PeerActivity(hasPeers: true, lastContested: end))
    }

    @Test(
        "after a restart, a bridge still knows of its former peers, and treats them as unreachable unless they left",
        arguments: [false, true]
    )
    func stored(hasLeft: Bool) {
        var node = PlacementDriver(absences: .init(unreachable: hasLeft ? [] : ["a"], stored: ["a"]))
        node.poll([:])
        #expect(node.history.activity.hasPeers)
        #expect(node.history.activity.isPeerUnreachable == !hasLeft)
    }

    @Test("a node that runs a bridge detects a conflict if a peer reports running the same bridge")
    func duplicate() {
        var node = PlacementDriver(own: .active)
        node.poll(["a": .active])
        #expect(node.history.activity == PeerActivity(hasPeers: true, hasRival: true, lastContested: node.now))
    }
}
