import LocalBroker
import NIOCore
import Testing

@testable import Cluster
@testable import DunlinClusterCore

@Suite("Promoted replicas as other nodes see them")
struct PromotedReplicaLinkTests {
    private struct Nodes {
        var a: RunningNode
        /// The primary. It has received the first two messages, and `a` considers it gone.
        var primary: RunningNode
        var promotedReplica: RunningNode

        func stop() async throws {
            for node in [self.a, self.primary, self.promotedReplica] { try await node.stop() }
        }
    }

    /// Starts the nodes. Two more messages are queued for the primary when its promoted replica is announced.
    private func begin(isPrimaryDead: Bool) async throws -> Nodes {
        let a = try await RunningNode.start("a")
        let primary = try await RunningNode.start("b")
        try await a.meet("b", at: primary.address)
        try await primary.meet("a", at: a.address)
        let persistent = TableChange(filter: Array("t".utf8), interest: 1 | TableChange.persistentBit)
        try await primary.run { _, hub in hub.ownTableChanged([persistent]) }
        #expect(try await a.wait { seen, _ in seen.routes["b"]?.isEmpty == false })
        try await a.publish(TestRecord.batch([(1, 1), (2, 2)]).records, count: 2, to: "b")
        #expect(try await primary.wait { seen, _ in seen.messages == 2 })
        let position = try #require(try await primary.seen().position)
        try await a.run { _, hub in hub.memberDeparted(name: "b", epoch: 1) }
        try await a.publish(TestRecord.batch([(3, 2), (4, 1)]).records, count: 2, to: "b")
        let promotedReplica = try await RunningNode.start("b~1", epoch: 5)
        try await promotedReplica.run { _, hub in hub.restore(position) }
        try await promotedReplica.meet("a", at: a.address)
        let notice = PromotionNotice(
            primary: NodeID(name: "b", epoch: 1),
            node: NodeID(name: "b~1", epoch: 5),
            port: UInt16(try #require(promotedReplica.address.port)),
            batch: 1,
            isPrimaryDead: isPrimaryDead
        )
        try await a.run { _, hub in hub.failover.onPromotion(notice, at: "a") }
        return Nodes(a: a, primary: primary, promotedReplica: promotedReplica)
    }

    @Test(
        "a promoted replica gets the messages that the primary had not received, and later ones",
        arguments: [true, false]
    )
    func inherits(isPrimaryDead: Bool) async throws {
        let nodes = try await self.begin(isPrimaryDead: isPrimaryDead)
        #expect(try await nodes.promotedReplica.wait { seen, _ in seen.numbers.map(\.number) == [3, 4] })
        try await nodes.a.publish(TestRecord.batch([(5, 1)]).records, count: 1, to: "b")
        #expect(try await nodes.promotedReplica.wait { seen, _ in seen.numbers.map(\.number) == [3, 4, 5] })
        try await nodes.stop()
    }

    @Test("a returning primary gets each message exactly once, including those that were sent to its promoted replica")
    func returns() async throws {
        let nodes = try await self.begin(isPrimaryDead: false)
        #expect(try await nodes.promotedReplica.wait { seen, _ in seen.messages == 2 })
        try await nodes.a.meet("b", at: nodes.primary.address)
        try await nodes.a.publish(TestRecord.batch([(5, 2)]).records, count: 1, to: "b")
        #expect(try await nodes.primary.wait { seen, _ in seen.numbers.map(\.number) == [1, 2, 3, 4, 5] })
        #expect(try await nodes.promotedReplica.seen().messages == 2)
        // Nothing changes when the host announces that the promoted replica has ended.
        try await nodes.a.run { _, hub in hub.failover.onPromotionEnded(NodeID(name: "b~1", epoch: 5), isDone: false) }
        try await nodes.a.publish(TestRecord.batch([(6, 1)]).records, count: 1, to: "b")
        #expect(try await nodes.primary.wait { seen, _ in seen.messages == 6 })
        try await nodes.stop()
    }

    @Test(
        "the migration layer is notified if a promoted replica stops because its primary is alive, not if it finishes",
        arguments: [true, false]
    )
    func hostHearsFirst(isDone: Bool) async throws {
        let nodes = try await self.begin(isPrimaryDead: false)
        try await nodes.a.run { _, hub in hub.failover.onPromotionEnded(NodeID(name: "b~1", epoch: 5), isDone: isDone) }
        #expect(try await nodes.a.seen().dismissed == (isDone ? [] : ["b~1"]))
        try await nodes.stop()
    }

    @Test(
        "peers keep a primary's routes that its promoted replica lacks, unless the primary is proven dead",
        arguments: [true, false]
    )
    func primaryRoutes(isPrimaryDead: Bool) async throws {
        let nodes = try await self.begin(isPrimaryDead: isPrimaryDead)
        let persistent = TableChange(filter: Array("u".utf8), interest: 1 | TableChange.persistentBit)
        try await nodes.promotedReplica.run { _, hub in hub.ownTableChanged([persistent]) }
        let routes = isPrimaryDead ? ["u"] : ["t", "u"]
        // The primary's routes apply until a heartbeat has confirmed the replica's table.
        #expect(try await nodes.a.waitForHub { $0.peers["b~1"]?.oldRoutes.isEmpty == true })
        #expect(try await nodes.a.wait { seen, _ in seen.routes["b~1"]?.keys.sorted() == routes })
        try await nodes.a.run { _, hub in hub.memberDeparted(name: "b~1", epoch: 5) }
        #expect(try await nodes.a.seen().routes["b~1"]?.keys.sorted() == routes)
        try await nodes.stop()
    }

    @Test("a peer removes its routes to a promoted replica once that replica has handed over all its sessions")
    func done() async throws {
        let nodes = try await self.begin(isPrimaryDead: true)
        let persistent = TableChange(filter: Array("u".utf8), interest: 1 | TableChange.persistentBit)
        try await nodes.promotedReplica.run { _, hub in hub.ownTableChanged([persistent]) }
        #expect(try await nodes.a.wait { seen, _ in seen.routes["b~1"]?.keys.sorted() == ["u"] })
        try await nodes.a.run { _, hub in hub.failover.onPromotionEnded(NodeID(name: "b~1", epoch: 5), isDone: true) }
        #expect(try await nodes.a.seen().routes["b~1"] == nil)
        try await nodes.stop()
    }

    @Test(
        "after a newer promoted replica replaces an older one, the returning primary gets each message only once",
        arguments: [true, false]
    )
    func replaced(isOver: Bool) async throws {
        let nodes = try await self.begin(isPrimaryDead: false)
        #expect(try await nodes.promotedReplica.wait { seen, _ in seen.messages == 2 })
        if isOver { try await nodes.a.run { _, hub in hub.memberDeparted(name: "b~1", epoch: 5) } }
        let better = try await RunningNode.start("b~2", epoch: 6)
        try await better.run { [position = try await nodes.primary.seen().position] _, hub in
            if let position { hub.restore(position) }
        }
        try await better.meet("a", at: nodes.a.address)
        let notice = PromotionNotice(
            primary: NodeID(name: "b", epoch: 1),
            node: NodeID(name: "b~2", epoch: 6),
            port: UInt16(try #require(better.address.port)),
            batch: 2,
            isPrimaryDead: false
        )
        try await nodes.a.run { _, hub in hub.failover.onPromotion(notice, at: "a") }
        #expect(try await better.wait { seen, _ in seen.numbers.map(\.number) == [3, 4] })
        try await nodes.a.publishToAll(TestRecord.batch([(5, 2)]).records, count: 1)
        #expect(try await better.wait { seen, _ in seen.numbers.map(\.number) == [3, 4, 5] })
        try await nodes.a.meet("b", at: nodes.primary.address)
        try await nodes.a.publishToAll(TestRecord.batch([(6, 2)]).records, count: 1)
        #expect(try await nodes.primary.wait { seen, _ in seen.numbers.last?.number == 6 })
        #expect(try await nodes.primary.seen().numbers.map(\.number) == [1, 2, 3, 4, 5, 6])
        try await better.stop()
        try await nodes.stop()
    }

    @Test(
        "a node stops waiting for an unreachable promoted replica once a newer replica of its primary is promoted"
    )
    func replacedWhileAbsent() async throws {
        let nodes = try await self.begin(isPrimaryDead: true)
        let notice = PromotionNotice(
            primary: NodeID(name: "b", epoch: 1),
            node: NodeID(name: "b~2", epoch: 6),
            port: UInt16(try #require(nodes.promotedReplica.address.port)),
            batch: 2,
            isPrimaryDead: true
        )
        try await nodes.a.run { _, hub in
            hub.memberDeparted(name: "b~1", epoch: 5)
            hub.failover.core.promotedReplicas[notice.primary]?.isOver = true
            hub.memberAlive(name: "b", epoch: 2, address: nodes.primary.address)
        }
        #expect(try await nodes.a.seen().lost.contains("b~1") == false)
        try await nodes.a.run { _, hub in hub.failover.onPromotion(notice, at: "a") }
        #expect(try await nodes.a.seen().lost.contains("b~1"))
        try await nodes.stop()
    }

    @Test("a node treats a promoted replica as a peer only while that replica's primary is unreachable")
    func waitsForPrimary() async throws {
        let nodes = try await self.begin(isPrimaryDead: false)
        #expect(try await nodes.promotedReplica.wait { seen, _ in seen.messages == 2 })
        try await nodes.a.meet("b", at: nodes.primary.address)
        #expect(try await nodes.a.waitForHub { $0.peers.keys.sorted() == ["b"] })
        try await nodes.a.run { _, hub in hub.memberDeparted(name: "b", epoch: 1) }
        #expect(try await nodes.a.waitForHub { $0.peers.keys.sorted() == ["b~1"] })
        try await nodes.stop()
    }

    @Test("a node ignores the promotion of an older replica after a newer one has handed over all its sessions")
    func outdated() async throws {
        let nodes = try await self.begin(isPrimaryDead: true)
        let notice = PromotionNotice(
            primary: NodeID(name: "b", epoch: 1),
            node: NodeID(name: "b~2", epoch: 6),
            port: UInt16(try #require(nodes.promotedReplica.address.port)),
            batch: 0,
            isPrimaryDead: true
        )
        try await nodes.a.run { _, hub in
            hub.failover.onPromotionEnded(NodeID(name: "b~1", epoch: 5), isDone: true)
            hub.failover.onPromotion(notice, at: "a")
        }
        #expect(
            try await nodes.a.waitForHub {
                $0.failover.core.promotedReplicas[notice.primary]?.notice.node != notice.node
            }
        )
        #expect(try await nodes.a.waitForHub { $0.peers.isEmpty })
        try await nodes.stop()
    }

    @Test("the host of an outdated promoted replica is told to close it, even if the link to that host comes up later")
    func outdatedBeforeTheLink() async throws {
        let node = try await RunningNode.start("b", epoch: 3)
        let host = try await RunningNode.start("c")
        try await host.meet("b", epoch: 3, at: node.address)
        let notice = PromotionNotice(
            primary: NodeID(name: "b", epoch: 1),
            node: NodeID(name: "b~1", epoch: 5),
            port: 1,
            batch: 1,
            isPrimaryDead: true
        )
        try await node.run { _, hub in
            hub.failover.onFailoverRecords(["b": LinkHello.FailoverRecord(epoch: 2, batch: 7)], from: "d")
            hub.failover.onPromotion(notice, at: "c")
        }
        try await node.meet("c", at: host.address)
        let dismissal = String(buffer: MigrationMessage.promotionEnded(notice.node, isDone: false).encode())
        #expect(try await host.wait { seen, _ in seen.controls == ["\(dismissal) after 0"] })
        #expect(
            try await node.waitForHub {
                $0.failover.core.outdatedPromotedReplicas.isEmpty && $0.peers.keys.sorted() == ["c"]
            }
        )
        for node in [node, host] { try await node.stop() }
    }

    @Test("a restarted node learns from a peer's hello that its sessions were adopted, before it opens any link")
    func startupFailoverCheck() async throws {
        let nodes = try await self.begin(isPrimaryDead: true)
        let back = try await RunningNode.start("b", epoch: 7)
        let (a, address) = (nodes.a, nodes.a.address)
        let check = back.loop.flatSubmit {
            back.hub { hub in
                hub.failover.startupCheck = StartupFailoverCheck(bootEpoch: 1)
                hub.memberAlive(name: "a", epoch: 1, address: address)
                return hub.failover.whenStartupCheckFinishes(within: .seconds(30), orAloneFor: nil)
            }
        }
        try await a.meet("b", epoch: 7, at: back.address)
        #expect(try await check.get()?.batch == 1)
        #expect(try await back.seen().linkChanges.isEmpty)
        try await back.run { _, hub in hub.failover.beginLinks() }
        #expect(try await back.wait { seen, _ in seen.linkChanges == ["+a"] })
        try await back.stop()
        try await nodes.stop()
    }

    @Test("to learn whether it was failed over, a restarted node also waits for members that only its peers know")
    func unknownMember() async throws {
        let (a, c) = (try await RunningNode.start("a"), try await RunningNode.start("c"))
        try await a.meet("c", at: c.address)
        try await c.meet("a", at: a.address)
        #expect(try await a.wait { seen, _ in seen.linkChanges == ["+c"] })
        let back = try await RunningNode.start("b", epoch: 7)
        let address = a.address
        let check = back.loop.flatSubmit {
            back.hub { hub in
                hub.failover.startupCheck = StartupFailoverCheck(bootEpoch: 1)
                hub.memberAlive(name: "a", epoch: 1, address: address)
                return hub.failover.whenStartupCheckFinishes(within: .seconds(30), orAloneFor: nil)
            }
        }
        try await a.meet("b", epoch: 7, at: back.address)
        #expect(
            try await back.waitForHub {
                $0.failover.startupCheck?.heard == ["a"] && $0.failover.startupCheck?.promise != nil
            }
        )
        try await back.meet("c", at: c.address)
        try await c.meet("b", epoch: 7, at: back.address)
        #expect(try await check.get() == nil)
        for node in [a, back, c] { try await node.stop() }
    }

    @Test(
        "a restarted primary refuses peers unaware of its failover for 0.5 s, or for 5 s if its replica is promoted",
        arguments: [true, false]
    )
    func refusesUninformedPrimary(isPromoted: Bool) {
        let failoverRecord = LinkHello.FailoverRecord(epoch: 1, batch: 1)
        let adoptionNotice = AdoptionNotice(failoverRecord: failoverRecord, since: .uptimeNanoseconds(0))
        func mustWait(after milliseconds: Int64, knowing known: LinkHello.FailoverRecord?) -> Bool {
            let hello = LinkHello(
                origin: "a",
                originEpoch: 1,
                target: "b",
                targetEpoch: 7,
                stream: 1,
                failoverRecord: known
            )
            let now = adoptionNotice.since + .milliseconds(milliseconds)
            return adoptionNotice.mustWait(hello, isPromoted: isPromoted, now: now)
        }
        #expect(!mustWait(after: 0, knowing: failoverRecord))
        #expect(mustWait(after: 499, knowing: nil))
        #expect(mustWait(after: 4_999, knowing: nil) == isPromoted)
        #expect(!mustWait(after: 5_000, knowing: nil))
    }
}
