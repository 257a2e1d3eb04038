import NIOCore
import Testing

@testable import Cluster
@testable import DunlinClusterCore

@Suite("The first frames of a link")
struct LinkOpeningTests {
    @Test("a message that is sent from the link-up callback arrives on the link's first connection")
    func sendingFromCallback() async throws {
        let (sender, receiver) = (try await RunningNode.start("a"), try await RunningNode.start("b"))
        try await sender.run { _, hub in hub.lifecycle = EagerSender(hub) }
        try await receiver.meet("a", at: sender.address)
        try await sender.meet("b", at: receiver.address)
        #expect(try await receiver.wait { seen, _ in seen.controls == ["early after 0"] })
        #expect(try await sender.run { _, hub in hub.peers["b"]?.outgoing.connects } == 1)
        try await sender.stop()
        try await receiver.stop()
    }
}

/// Sends a control message from the earliest callback of each connection.
private final class EagerSender: PeerLifecycle {
    private unowned let hub: LinkHub
    let hasOutbox: Bool = false

    init(_ hub: LinkHub) {
        self.hub = hub
    }

    func onLinkUp(_ name: String) {
        self.hub.peers[name]?.outgoing.send(control: ByteBuffer(string: "early"), isLasting: false, flushes: true)
    }

    func peerRestarted(_ previous: LinkPeer) {}
    func willAddPeer(_ node: NodeID) {}
    func shouldResume(_ node: NodeID, from retained: AbsentPeer?, wasUnreachable: Bool) -> Bool { true }
    func didAddPeer(_ node: NodeID) {}
    func linkAnnounced(_ name: String) {}
    func onReport(_ report: OutboxReport, from peer: LinkPeer) {}
    func onMembership(_ message: MembershipMessage, from peer: LinkPeer) {}
    func onUnlinked(_ peer: LinkPeer) -> NIODeadline? { nil }
    func retentionTime(for name: String) -> TimeAmount? { nil }
    func peerRemoved(_ peer: LinkPeer, isDead: Bool, hasLeft: Bool) {}
    func onConnected() {}
    func onDeferredDeath() {}
    func peerExpired(_ name: String, _ peer: AbsentPeer) {}
    func isReplaced(_ node: NodeID) -> Bool { false }
    func onHeartbeat(now: NIODeadline) {}
}
