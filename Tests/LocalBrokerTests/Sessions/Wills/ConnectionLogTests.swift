import NIOCore
import Protocol
import Synchronization
import TestSupport
import Testing

@testable import LocalBroker

@Suite("The connection log and will identities")
struct ConnectionLogTests {
    private func connection(_ client: UInt64, _ epoch: UInt64) -> AcceptedConnection {
        AcceptedConnection(client: client, epoch: epoch)
    }

    @Test("the connection log lists only each client's latest connection, even if connections are recorded twice")
    func pages() {
        var log = ConnectionLog()
        let all = [self.connection(1, 10), self.connection(2, 20), self.connection(1, 30), self.connection(3, 40)]
        for connection in all + all { log.note(connection, nowSeconds: 0) }
        let first = ConnectionPage(connections: [all[1], all[2]], serial: 3)
        let second = ConnectionPage(connections: [all[3]], serial: 4)
        #expect(log.page(after: 0, countMax: 2) == first)
        #expect(log.page(after: 3, countMax: 2) == second)
        let old = all[0]
        let decisions = [
            log.isSuperseded(old), log.isSuperseded(all[2]), log.isSuperseded(old, asOf: 3),
            log.isSuperseded(old, asOf: 2), log.isSuperseded(old, before: 31), log.isSuperseded(old, before: 30),
        ]
        #expect(decisions == [true, false, true, false, true, false])
    }

    @Test("a full connection log evicts only other nodes' clients, and ignores an evicted entry if it arrives again")
    func evicts() {
        var log = ConnectionLog(capacityMin: 4)
        for number: UInt64 in 1...5 { log.note(self.connection(number, number), isLocal: number == 1, nowSeconds: 0) }
        log.note(self.connection(2, 2), nowSeconds: 0)
        let clients = log.page(after: 0, countMax: 9).connections.map(\.client)
        #expect(clients == [1, 4, 5])
    }

    @Test("a full connection log evicts its oldest entries first, whether they are direct or relayed")
    func evictsInOrder() {
        var log = ConnectionLog(capacityMin: 8)
        for number: UInt64 in 1...9 {
            let source = number % 2 == 0 ? ConnectionPosition(node: 7, serial: number) : nil
            log.note(self.connection(number, number), source: source, nowSeconds: 0)
        }
        let relayed = log.page(after: 0, countMax: 9, selection: .relayed(through: .max, receipts: [:]))
        #expect(log.page(after: 0, countMax: 9).connections.map(\.client) == [5, 7, 9])
        #expect(relayed.connections.map(\.client) == [4, 6, 8])
    }

    @Test("a page of relayed connections omits direct entries and those that the receiver has from their source")
    func relayedPages() {
        var log = ConnectionLog()
        let (known, new) = (ConnectionPosition(node: 7, serial: 1), ConnectionPosition(node: 7, serial: 2))
        for (number, source) in zip(UInt64(1)..., [known, nil, known, new, nil, new, known, new]) {
            log.note(self.connection(number, number), source: source, nowSeconds: 0)
        }
        let selection = ConnectionSelection.relayed(through: 7, receipts: [7: 1])
        let first = ConnectionPage(connections: [self.connection(4, 4)], serial: 4)
        let second = ConnectionPage(connections: [self.connection(6, 6)], serial: 7)
        #expect(log.page(after: 0, countMax: 1, selection: selection) == first)
        #expect(log.page(after: 4, countMax: 9, selection: selection) == second)
        #expect(log.page(after: 5, countMax: 9) == ConnectionPage(connections: [], serial: 8))
    }

    @Test("a replaced connection's will is published only if data arrived on that connection after its replacement")
    func registry() {
        let registry = WillRegistry()
        let old = self.connection(1, 10)
        let next = self.connection(1, 20)
        let decisions = [
            registry.admit(MessageID(willOf: old), isOwn: true, nowSeconds: 0),
            registry.accept(next, nowSeconds: 0), registry.accept(next, nowSeconds: 0),
            registry.admit(registry.close(old, lastReadSeconds: 5), isOwn: true, nowSeconds: 9),
            registry.admit(registry.close(old, lastReadSeconds: 6), isOwn: true, nowSeconds: 9),
        ]
        #expect(decisions == [true, false, true, false, true])
        #expect(registry.epoch(for: old) == 23)
    }

    @Test("a node rejects a will that a peer publishes for a client that is still connected, but accepts the real will")
    func refutes() throws {
        let registry = WillRegistry()
        let open = self.connection(1, 10)
        #expect(registry.accept(open, will: try StoredWill(Will(topic: "t", payload: [1])), nowSeconds: 0))
        for epoch: UInt64 in [10, 12] {
            var will = MessageID(willOf: self.connection(1, epoch))
            will.markPresumed()
            #expect(!registry.admit(will, isOwn: false, nowSeconds: 0))
            #expect(registry.note([will.connection], nowSeconds: 0).count == 1)
            #expect(registry.renew(open, lastReadSeconds: 0, nowSeconds: 0)?.epoch == epoch + 2)
            #expect(
                registry.isRefuted(will) && registry.contestedClients.isEmpty && !registry.hasDeliveredWill(of: open)
            )
        }
        registry.note([self.connection(1, 11).deliveryNotice], nowSeconds: 0)
        #expect(registry.contestedClients == [1] && registry.hasDeliveredWill(of: open))
        #expect(registry.admit(registry.close(open, lastReadSeconds: 0), isOwn: true, nowSeconds: 0))
    }

    @Test("a connection that stays active after a peer reports that its client has reconnected gets a higher epoch")
    func renewal() {
        let registry = WillRegistry()
        let own = self.connection(1, 10)
        let renewed = self.connection(1, 21)
        _ = registry.accept(own, nowSeconds: 0)
        registry.note([self.connection(1, 20), self.connection(2, 20)], nowSeconds: 0)
        let serial = registry.serial
        #expect(registry.contestedClients == [1])
        #expect(registry.renew(own, lastReadSeconds: 5, nowSeconds: 6) == nil)
        #expect(registry.renew(own, lastReadSeconds: 6, nowSeconds: 6) == renewed)
        #expect(registry.page(after: serial, countMax: 9)?.connections == [renewed])
        #expect(registry.contestedClients.isEmpty)
    }

    @Test(
        "merging queues drops a will if its client has reconnected, but not merely because a peer published that will"
    )
    func presumedElsewhere() throws {
        let broker = try VirtualBroker(.test(), shardCount: 1)
        let shard = broker.shards[0]
        let will = MessageID(willOf: self.connection(1, 10))
        var presumed = will
        presumed.markPresumed()
        shard.shared.wills.note([presumed.connection], nowSeconds: 0)
        #expect(!shard.wills.drops(will, mergedAt: 20))
        shard.shared.wills.note([self.connection(1, 14)], nowSeconds: 0)
        #expect(shard.wills.drops(will, mergedAt: 20))
        withExtendedLifetime(broker) {}
    }

    @Test(
        "a session merge drops a will published during a partition only if the sole lost peer had adopted the session",
        arguments: ["adopted", "other peer", "several lost", "other primary", "resumed", "proven"]
    )
    func mergedFromLostPeer(variant: String) throws {
        let broker = try VirtualBroker(.test(), shardCount: 1)
        let shard = broker.shards[0]
        shard.shared.nodeEpoch.store(1, ordering: .relaxed)
        if variant != "several lost" { shard.shared.wills.soleLostPeer.withLock { $0 = ("standby", 2) } }
        var copy = SessionState()
        let original = SessionHome(node: variant == "other primary" ? 3 : 1, number: 1)
        if variant != "resumed" { copy.provisional = ProvisionalSession(original: original) }
        copy.renewLedger { $0.addHome(SessionHome(node: variant == "other peer" ? 3 : 2, number: 1)) }
        withMessage(topic: "w", payload: "gone") { (message: MessageView) -> Void in
            var will = message
            will.id = MessageID(willOf: self.connection(1, shard.shared.wills.startStamp + 10))
            if variant != "proven" { will.id.markPresumed() }
            copy.queue.append(will, SendOptions(qos: .atLeastOnce))
        }
        let kept = shard.wills.filterMerged(copy.queue, isFromSoleLostPeer: shard.wills.isAdoptedBySoleLostPeer(copy))
        #expect(kept.waitingCount == (variant == "adopted" ? 0 : 1))
        withExtendedLifetime(broker) {}
    }

    @Test("a session image preserves a will's identity and its minimum retained timestamp")
    func image() throws {
        var will = try StoredWill(Will(topic: "w", payload: [1]))
        will.id = MessageID(willOf: self.connection(.max, 7))
        will.stampFloor = 8
        var state = SessionState()
        state.occasional.offlineDeadlines = OfflineDeadlines(endsAt: nil, will: will, willDueAt: 0)
        state.occasional.mergeEpoch = 9
        let image = SessionImage.encode(state, nowMilliseconds: 0)
        let current = SessionImage.decode(image, subscribed: SessionState(), nowMilliseconds: 0)
        #expect(current?.occasional.offlineDeadlines?.will?.id == will.id)
        #expect(current?.occasional.offlineDeadlines?.will?.stampFloor == 8)
        #expect(current?.occasional.mergeEpoch == 9)
    }

    @Test("wills of different connections have different ledger keys, and a will keeps its key if a peer publishes it")
    func ledgerKeys() {
        let connections = [self.connection(1, 1), self.connection(1, 1), self.connection(1, 2), self.connection(2, 1)]
        var ids = connections.map { MessageID(willOf: $0) }
        ids[0].markPresumed()
        var keys: [MessageID] = []
        withMessage(topic: "w", payload: "gone") { (message: MessageView) -> Void in
            var log = SessionQueue()
            log.append(message, SendOptions(qos: .atLeastOnce))
            var will = message
            for id in ids {
                will.id = id
                keys.append(MessageID(of: will, log.entry(0), shares: ShareNumbers()))
            }
        }
        let streams = Set(keys.map(\.stream))
        #expect(keys[0] == keys[1])
        #expect(Set(keys).count == 3)
        #expect(streams.count == 1)
        #expect(ids[0].connection == AcceptedConnection(client: 1, epoch: ids[1].connection.epoch + 1))
    }
}
