import LocalBroker
import NIOCore
import Testing

@testable import Cluster
@testable import DunlinClusterCore

/// Tests the link features that session migration needs: holding a peer's messages, and reporting members that will
/// send nothing more.
extension LinkShellTests {
    @Test("pausing a peer's messages for longer than the idle timeout keeps the link up and loses none of them")
    func holds() async throws {
        let (a, b, proxy) = try await self.pair()
        try await b.run { _, hub in hub.hold("a") }
        for number in 0..<5 as Range<UInt64> {
            try await a.publish(TestRecord.batch([(number, 1)]).records, count: 1, to: "b")
        }
        // Wait for twice the time after which an unresponsive link would be closed.
        let idleMax = try await b.run { _, hub in hub.configuration.idleMax }
        let end = NIODeadline.now() + idleMax + idleMax
        #expect(try await b.wait { _, _ in NIODeadline.now() > end })
        #expect(try await b.seen().messages == 0)
        #expect(try await a.seen().linkChanges == ["+b"])
        // Messages that arrive on a new connection wait as well.
        proxy.dropConnections()
        #expect(try await a.wait { seen, _ in seen.linkChanges == ["+b", "-b", "+b"] })
        #expect(try await b.seen().messages == 0)
        try await b.run { _, hub in hub.release("a") }
        #expect(try await b.wait { seen, _ in seen.messages == 5 })
        #expect(try await b.seen().numbers.map(\.number) == Array(0..<5))
        proxy.stop()
        try await a.stop()
        try await b.stop()
    }

    @Test("a member is reported as lost at once if it has left or is proven dead, but not if it is only unreachable")
    func losesMembers() async throws {
        let (a, b, proxy) = try await self.pair()
        try await a.run { _, hub in hub.memberDeparted(name: "b", epoch: 1) }
        #expect(try await a.seen().lost.isEmpty)
        try await a.meet("b", at: b.address)
        try await a.run { _, hub in hub.memberDeparted(name: "b", epoch: 1, hasLeft: true) }
        #expect(try await a.seen().lost == ["b"])
        try await a.meet("b", at: b.address)
        try await a.run { _, hub in
            hub.confirmDead(name: "b", epoch: 1)
            hub.memberDeparted(name: "b", epoch: 1)
        }
        #expect(try await a.seen().lost == ["b", "b"])
        proxy.stop()
        try await a.stop()
        try await b.stop()
    }

    @Test("if gossip declares a responsive member dead, the link stays up only if gossip soon reports the member alive")
    func defersDeath() async throws {
        let (a, b, proxy) = try await self.pair {
            $0.heartbeatInterval = .seconds(30)
            $0.refutationMax = .milliseconds(50)
        }
        #expect(try await a.wait { seen, _ in seen.linkChanges == ["+b"] })
        try await a.run { _, hub in
            let address = try #require(hub.peers["b"]).outgoing.address
            hub.memberFailed(name: "b", epoch: 1)
            hub.memberAlive(name: "b", epoch: 1, address: address)
        }
        // Scheduled tasks run in the order of their deadlines.
        try await a.loop.scheduleTask(in: .milliseconds(60)) {}.futureResult.get()
        try await a.run { _, hub in
            #expect(hub.peers["b"]?.outgoing.connects == 1 && hub.peers["b"]?.outgoing.phase == .up)
            hub.memberFailed(name: "b", epoch: 1)
            #expect(hub.absentPeers["b"] == nil)
        }
        #expect(try await a.waitForHub { $0.absentPeers["b"] != nil })
        proxy.stop()
        try await a.stop()
        try await b.stop()
    }

    @Test("a member that is declared dead is removed as a peer as soon as it has no working link")
    func enforcesDeath() async throws {
        let (a, b, proxy) = try await self.pair {
            $0.heartbeatInterval = .seconds(30)
            $0.refutationMax = .hours(1)
        }
        #expect(try await a.wait { seen, _ in seen.linkChanges == ["+b"] })
        try await a.run { _, hub in hub.memberFailed(name: "b", epoch: 1) }
        proxy.dropConnections()
        #expect(try await a.waitForHub { $0.absentPeers["b"] != nil })
        try await a.run { _, hub in
            hub.memberAlive(name: "b", epoch: 1, address: b.address)
            hub.memberFailed(name: "b", epoch: 1)
            #expect(hub.peers["b"] == nil)
        }
        proxy.stop()
        try await a.stop()
        try await b.stop()
    }

    @Test(
        "a migration marker for a member that has never been linked is queued and sent once the link is up",
        arguments: [false, true]
    )
    func neverLinked(isStored: Bool) async throws {
        let a = try await RunningNode.start("a")
        let b = try await RunningNode.start("b")
        try await a.run { _, hub in
            if isStored { hub.restore(PeerPosition(name: "b", epoch: 1, stream: 0, sequence: 0)) }
            hub.send(control: ByteBuffer(string: "marker"), to: "b", isLasting: true)
            hub.send(control: ByteBuffer(string: "claim"), to: "b")
        }
        try await a.meet("b", at: b.address)
        try await b.meet("a", at: a.address)
        try await a.run { _, hub in hub.send(control: ByteBuffer(string: "next"), to: "b") }
        #expect(try await b.wait { seen, _ in seen.controls.count >= 2 })
        #expect(try await b.seen().controls == ["marker after 0", "next after 0"])
        try await a.stop()
        try await b.stop()
    }
}
