import LocalBroker
import NIOCore
import Testing

@testable import Cluster
@testable import DunlinClusterCore

@Suite("Stand-ins as other nodes see them")
struct StandInLinkTests {
    private struct Nodes {
        var a: RunningNode
        /// It is gone for `a`, and has taken in the first two messages.
        var owner: RunningNode
        var standIn: RunningNode

        func stop() async throws {
            for node in [self.a, self.owner, self.standIn] { try await node.stop() }
        }
    }

    /// Two more messages wait for the owner when its stand-in comes.
    private func begin(isOwnerDead: Bool) async throws -> Nodes {
        let a = try await RunningNode.start("a")
        let owner = try await RunningNode.start("b")
        try await a.meet("b", at: owner.address)
        try await owner.meet("a", at: a.address)
        let kept = TableChange(filter: Array("t".utf8), interest: 1 | TableChange.keptBit)
        try await owner.run { _, hub in hub.ownTableChanged([kept]) }
        #expect(try await a.wait { seen, _ in seen.routes["b"]?.isEmpty == false })
        try await a.publish(TestRecord.batch([(1, 1), (2, 2)]).records, count: 2, to: "b")
        #expect(try await owner.wait { seen, _ in seen.messages == 2 })
        let position = try #require(try await owner.seen().position)
        try await a.run { _, hub in hub.memberGone(name: "b", epoch: 1) }
        try await a.publish(TestRecord.batch([(3, 2), (4, 1)]).records, count: 2, to: "b")
        let standIn = try await RunningNode.start("b~1", epoch: 5)
        try await standIn.run { _, hub in hub.restore(position) }
        try await standIn.meet("a", at: a.address)
        let notice = StandInNotice(
            owner: NodeID(name: "b", epoch: 1),
            node: NodeID(name: "b~1", epoch: 5),
            port: UInt16(try #require(standIn.address.port)),
            batch: 1,
            isOwnerDead: isOwnerDead
        )
        try await a.run { _, hub in hub.failover.onStandIn(notice, at: "a") }
        return Nodes(a: a, owner: owner, standIn: standIn)
    }

    @Test("it gets what the owner had not taken in, and what is published afterwards", arguments: [true, false])
    func inherits(isOwnerDead: Bool) async throws {
        let nodes = try await self.begin(isOwnerDead: isOwnerDead)
        #expect(try await nodes.standIn.wait { seen, _ in seen.numbers.map(\.number) == [3, 4] })
        try await nodes.a.publish(TestRecord.batch([(5, 1)]).records, count: 1, to: "b")
        #expect(try await nodes.standIn.wait { seen, _ in seen.numbers.map(\.number) == [3, 4, 5] })
        try await nodes.stop()
    }

    @Test("an owner that was not dead gets all that its stand-in got, once, and then takes its place again")
    func returns() async throws {
        let nodes = try await self.begin(isOwnerDead: false)
        #expect(try await nodes.standIn.wait { seen, _ in seen.messages == 2 })
        try await nodes.a.meet("b", at: nodes.owner.address)
        try await nodes.a.publish(TestRecord.batch([(5, 2)]).records, count: 1, to: "b")
        #expect(try await nodes.owner.wait { seen, _ in seen.numbers.map(\.number) == [1, 2, 3, 4, 5] })
        #expect(try await nodes.standIn.seen().messages == 2)
        // When its host says that it is over, nothing changes any more.
        try await nodes.a.run { _, hub in hub.failover.onStandInOver(NodeID(name: "b~1", epoch: 5), isDone: false) }
        try await nodes.a.publish(TestRecord.batch([(6, 1)]).records, count: 1, to: "b")
        #expect(try await nodes.owner.wait { seen, _ in seen.messages == 6 })
        try await nodes.stop()
    }

    @Test("clients go on with the owner also if the host is the first to hear that it lives", arguments: [true, false])
    func hostHearsFirst(isDone: Bool) async throws {
        let nodes = try await self.begin(isOwnerDead: false)
        try await nodes.a.run { _, hub in hub.failover.onStandInOver(NodeID(name: "b~1", epoch: 5), isDone: isDone) }
        #expect(try await nodes.a.seen().dismissed == (isDone ? [] : ["b~1"]))
        try await nodes.stop()
    }

    @Test("routes that its copy does not have stay as long as the owner may live", arguments: [true, false])
    func ownerRoutes(isOwnerDead: Bool) async throws {
        let nodes = try await self.begin(isOwnerDead: isOwnerDead)
        let kept = TableChange(filter: Array("u".utf8), interest: 1 | TableChange.keptBit)
        try await nodes.standIn.run { _, hub in hub.ownTableChanged([kept]) }
        let routes = isOwnerDead ? ["u"] : ["t", "u"]
        // The primary's routes apply until a heartbeat has confirmed the replica's table.
        #expect(try await nodes.a.waitForHub { $0.peers["b~1"]?.oldRoutes.isEmpty == true })
        #expect(try await nodes.a.wait { seen, _ in seen.routes["b~1"]?.keys.sorted() == routes })
        try await nodes.a.run { _, hub in hub.memberGone(name: "b~1", epoch: 5) }
        #expect(try await nodes.a.seen().routes["b~1"]?.keys.sorted() == routes)
        try await nodes.stop()
    }

    @Test("nothing is collected for one that has given all sessions away, whatever its table said last")
    func done() async throws {
        let nodes = try await self.begin(isOwnerDead: true)
        let kept = TableChange(filter: Array("u".utf8), interest: 1 | TableChange.keptBit)
        try await nodes.standIn.run { _, hub in hub.ownTableChanged([kept]) }
        #expect(try await nodes.a.wait { seen, _ in seen.routes["b~1"]?.keys.sorted() == ["u"] })
        try await nodes.a.run { _, hub in hub.failover.onStandInOver(NodeID(name: "b~1", epoch: 5), isDone: true) }
        #expect(try await nodes.a.seen().routes["b~1"] == nil)
        try await nodes.stop()
    }

    @Test("messages are not collected for one that a better one has replaced", arguments: [true, false])
    func replaced(isOver: Bool) async throws {
        let nodes = try await self.begin(isOwnerDead: false)
        #expect(try await nodes.standIn.wait { seen, _ in seen.messages == 2 })
        if isOver { try await nodes.a.run { _, hub in hub.memberGone(name: "b~1", epoch: 5) } }
        let better = try await RunningNode.start("b~2", epoch: 6)
        try await better.run { [position = try await nodes.owner.seen().position] _, hub in
            if let position { hub.restore(position) }
        }
        try await better.meet("a", at: nodes.a.address)
        let notice = StandInNotice(
            owner: NodeID(name: "b", epoch: 1),
            node: NodeID(name: "b~2", epoch: 6),
            port: UInt16(try #require(better.address.port)),
            batch: 2,
            isOwnerDead: false
        )
        try await nodes.a.run { _, hub in hub.failover.onStandIn(notice, at: "a") }
        #expect(try await better.wait { seen, _ in seen.numbers.map(\.number) == [3, 4] })
        try await nodes.a.publishToAll(TestRecord.batch([(5, 2)]).records, count: 1)
        #expect(try await better.wait { seen, _ in seen.numbers.map(\.number) == [3, 4, 5] })
        try await nodes.a.meet("b", at: nodes.owner.address)
        try await nodes.a.publishToAll(TestRecord.batch([(6, 2)]).records, count: 1)
        #expect(try await nodes.owner.wait { seen, _ in seen.numbers.last?.number == 6 })
        #expect(try await nodes.owner.seen().numbers.map(\.number) == [1, 2, 3, 4, 5, 6])
        try await better.stop()
        try await nodes.stop()
    }

    @Test(
        "nothing more is expected of one that was out of reach when a better one came, also if the owner is back anew"
    )
    func replacedWhileGone() async throws {
        let nodes = try await self.begin(isOwnerDead: true)
        let notice = StandInNotice(
            owner: NodeID(name: "b", epoch: 1),
            node: NodeID(name: "b~2", epoch: 6),
            port: UInt16(try #require(nodes.standIn.address.port)),
            batch: 2,
            isOwnerDead: true
        )
        try await nodes.a.run { _, hub in
            hub.memberGone(name: "b~1", epoch: 5)
            hub.failover.core.standIns[notice.owner]?.isOver = true
            hub.memberAlive(name: "b", epoch: 2, address: nodes.owner.address)
        }
        #expect(try await nodes.a.seen().lost.contains("b~1") == false)
        try await nodes.a.run { _, hub in hub.failover.onStandIn(notice, at: "a") }
        #expect(try await nodes.a.seen().lost.contains("b~1"))
        try await nodes.stop()
    }

    @Test("it is no peer while the owner is one, and becomes one when the owner is gone")
    func waitsForTheOwner() async throws {
        let nodes = try await self.begin(isOwnerDead: false)
        #expect(try await nodes.standIn.wait { seen, _ in seen.messages == 2 })
        try await nodes.a.meet("b", at: nodes.owner.address)
        #expect(try await nodes.a.waitForHub { $0.peers.keys.sorted() == ["b"] })
        try await nodes.a.run { _, hub in hub.memberGone(name: "b", epoch: 1) }
        #expect(try await nodes.a.waitForHub { $0.peers.keys.sorted() == ["b~1"] })
        try await nodes.stop()
    }

    @Test("when all sessions have moved, an older copy that another node opens does not count")
    func outdated() async throws {
        let nodes = try await self.begin(isOwnerDead: true)
        let notice = StandInNotice(
            owner: NodeID(name: "b", epoch: 1),
            node: NodeID(name: "b~2", epoch: 6),
            port: UInt16(try #require(nodes.standIn.address.port)),
            batch: 0,
            isOwnerDead: true
        )
        try await nodes.a.run { _, hub in
            hub.failover.onStandInOver(NodeID(name: "b~1", epoch: 5), isDone: true)
            hub.failover.onStandIn(notice, at: "a")
        }
        #expect(try await nodes.a.waitForHub { $0.failover.core.standIns[notice.owner]?.notice.node != notice.node })
        #expect(try await nodes.a.waitForHub { $0.peers.isEmpty })
        try await nodes.stop()
    }

    @Test("its host is told that it is out of date, also if the link to it comes later")
    func outdatedBeforeTheLink() async throws {
        let node = try await RunningNode.start("b", epoch: 3)
        let host = try await RunningNode.start("c")
        try await host.meet("b", epoch: 3, at: node.address)
        let notice = StandInNotice(
            owner: NodeID(name: "b", epoch: 1),
            node: NodeID(name: "b~1", epoch: 5),
            port: 1,
            batch: 1,
            isOwnerDead: true
        )
        try await node.run { _, hub in
            hub.failover.onSuccessors(["b": LinkHello.Successor(epoch: 2, batch: 7)], from: "d")
            hub.failover.onStandIn(notice, at: "c")
        }
        try await node.meet("c", at: host.address)
        let dismissal = String(buffer: TakeoverMessage.standInOver(notice.node, isDone: false).encode())
        #expect(try await host.wait { seen, _ in seen.controls == ["\(dismissal) after 0"] })
        #expect(
            try await node.waitForHub { $0.failover.core.outdatedStandIns.isEmpty && $0.peers.keys.sorted() == ["c"] }
        )
        for node in [node, host] { try await node.stop() }
    }

    @Test("a node that is back is told with the hello who has its sessions, and waits for that")
    func firstWords() async throws {
        let nodes = try await self.begin(isOwnerDead: true)
        let back = try await RunningNode.start("b", epoch: 7)
        let (a, address) = (nodes.a, nodes.a.address)
        let words = back.loop.flatSubmit {
            back.hub { hub in
                hub.failover.firstWords = FirstWords(bootEpoch: 1)
                hub.memberAlive(name: "a", epoch: 1, address: address)
                return hub.failover.whenFirstWords(within: .seconds(30), orAloneFor: nil)
            }
        }
        try await a.meet("b", epoch: 7, at: back.address)
        #expect(try await words.get()?.batch == 1)
        #expect(try await back.seen().linkChanges.isEmpty)
        try await back.run { _, hub in hub.failover.beginLinks() }
        #expect(try await back.wait { seen, _ in seen.linkChanges == ["+a"] })
        try await back.stop()
        try await nodes.stop()
    }

    @Test("it also waits for members that its peers have links to, and that it has not heard of yet")
    func unknownMember() async throws {
        let (a, c) = (try await RunningNode.start("a"), try await RunningNode.start("c"))
        try await a.run { _, hub in hub.failover.replicaCount = { _ in 1 } }
        try await a.meet("c", at: c.address)
        try await c.meet("a", at: a.address)
        #expect(try await a.wait { seen, _ in seen.linkChanges == ["+c"] })
        let back = try await RunningNode.start("b", epoch: 7)
        let address = a.address
        let words = back.loop.flatSubmit {
            back.hub { hub in
                hub.failover.firstWords = FirstWords(bootEpoch: 1)
                hub.memberAlive(name: "a", epoch: 1, address: address)
                return hub.failover.whenFirstWords(within: .seconds(30), orAloneFor: nil)
            }
        }
        try await a.meet("b", epoch: 7, at: back.address)
        #expect(
            try await back.waitForHub {
                $0.failover.firstWords?.heard == ["a"] && $0.failover.firstWords?.promise != nil
            }
        )
        try await back.meet("c", at: c.address)
        try await c.meet("b", epoch: 7, at: back.address)
        #expect(try await words.get() == nil)
        for node in [a, back, c] { try await node.stop() }
    }

    @Test("it refuses who has not heard of its stand-in, and for longer while that is open", arguments: [true, false])
    func refusesUntold(isStandInOpen: Bool) {
        let successor = LinkHello.Successor(epoch: 1, batch: 1)
        let takenOver = TakenOver(successor: successor, since: .uptimeNanoseconds(0))
        func mustWait(after milliseconds: Int64, knowing known: LinkHello.Successor?) -> Bool {
            let hello = LinkHello(origin: "a", originEpoch: 1, target: "b", targetEpoch: 7, stream: 1, successor: known)
            let now = takenOver.since + .milliseconds(milliseconds)
            return takenOver.mustWait(hello, isStandInOpen: isStandInOpen, now: now)
        }
        #expect(!mustWait(after: 0, knowing: successor))
        #expect(mustWait(after: 499, knowing: nil))
        #expect(mustWait(after: 4_999, knowing: nil) == isStandInOpen)
        #expect(!mustWait(after: 5_000, knowing: nil))
    }
}
