import DunlinClusterTypes
import NIOCore
import Protocol
import Synchronization
import TestSupport
import Testing

@testable import DunlinStorage
@testable import LocalBroker

/// The test acts as the cluster between two brokers.
@Suite("Queues that migrate in pages")
struct QueuePagingTests {
    enum Interruption: CaseIterable, Sendable {
        case never, beforeRelease, afterRelease
    }

    private typealias OutgoingMigration = CutoverTests.OutgoingMigration
    private let cutover = CutoverTests()

    private func call<Value: Sendable>(
        _ node: TestBroker,
        _ body: @escaping @Sendable (Broker, EventLoopPromise<Value>) -> Void
    ) async throws -> Value {
        let broker: Broker = node.broker
        let promise = broker.linkLoop.makePromise(of: Value.self)
        broker.linkLoop.execute { body(broker, promise) }
        return try await promise.futureResult.get()
    }

    /// Claims the session for adoption, or for a merge if the node has one.
    private func claim(at node: TestBroker) async throws -> SessionClaim {
        let claim: SessionClaim? = try await self.call(node) {
            (broker: Broker, result: EventLoopPromise<SessionClaim?>) in
            guard broker.hasSession(of: "s") else {
                return broker.adopt(OfferedSession(clientID: "s", userName: nil, epoch: 5)) { result.succeed($0) }
            }
            broker.merge(HeldSession(clientID: "s", epoch: 5)) { _ in
                true
            } done: { decision in
                guard case .claim(let made) = decision else { return result.succeed(nil) }
                result.succeed(made)
            }
        }
        return try #require(claim)
    }

    private func transfer(
        pages: Int,
        from source: TestBroker,
        to target: TestBroker,
        releases: Bool
    ) async throws -> (OutgoingMigration, SessionClaim) {
        let claim: SessionClaim = try await self.claim(at: target)
        let fenced: OutgoingMigration? = try await self.cutover.fence("s", at: source)
        let outgoing: OutgoingMigration = try #require(fenced)
        let head: ByteBuffer = try await self.call(source) { _, result in
            outgoing.session.value.head(releases: releases) { result.succeed($0) }
        }
        for length in 0..<head.readableBytes {
            let truncated = ByteBuffer(bytes: head.readableBytesView.prefix(length))
            let isRejected: Bool = QueueHead.decode(truncated, for: claim.target, nowMilliseconds: 0, shift: 0) == nil
            #expect(isRejected)
        }
        let isOpen: Bool = try await self.call(target) { broker, result in
            broker.openPages(claim, head: head, shift: 0) { result.succeed($0) }
        }
        #expect(isOpen)
        for _ in 0..<pages {
            let page: (ByteBuffer, UInt64) = try await self.call(source) { _, result in
                outgoing.session.value.page(bytes: 1) { bytes, through, _ in result.succeed((bytes, through))
                }
            }
            let stored: UInt64? = try await self.call(target) { (broker: Broker, result: EventLoopPromise<UInt64?>) in
                broker.addPage(claim, page: page.0, through: page.1, shift: 0) { result.succeed($0) }
            }
            let safeThrough: UInt64 = try #require(stored)
            try await outgoing.run { $0.release(through: safeThrough) }
        }
        return (outgoing, claim)
    }

    private func count(_ storage: MemoryStorage) async throws -> Int {
        try await storage.read(.deliveries, after: nil, limit: 1000).count
    }

    @Test(
        "a queue that migrates in pages is delivered completely and in order, even if a first attempt is interrupted",
        arguments: Interruption.allCases
    )
    func migrates(interruption: Interruption) async throws {
        let disks: [MemoryStorage] = [MemoryStorage(), MemoryStorage()]
        var first = BrokerConfiguration.test()
        first.queueMemoryBytes = 1024
        var second: BrokerConfiguration = first
        first.storage = .custom(disks[0])
        second.storage = .custom(disks[1])
        try await TestBroker.run(first) { source async throws in
            try await TestBroker.run(second) { target async throws in
                try await self.migrate(from: source, to: target, interruption, sourceDisk: disks[0])
                for disk in disks { try await eventually("no delivery is left") { try await self.count(disk) == 0 } }
            }
        }
    }

    @Test("a message that an outbox redirects twice during a session merge is delivered once")
    func redirectionDuringMerge() async throws {
        try await TestBroker.run { source async throws in
            try await TestBroker.run { target async throws in
                for node in [source, target] { node.broker.enableReconciliation() }
                let earlier = try await source.connect("s", isPersistent: true)
                try await earlier.subscribe("t")
                try await earlier.disconnect()
                let client = try await target.connect("s", isPersistent: true)
                try await client.subscribe("t")
                let claim = try await self.claim(at: target)
                let outgoing = try #require(try await self.cutover.fence("s", at: source))
                let arriving = try await self.cutover.receive(["t": 1], "s", at: target)
                let image = try await outgoing.capture()
                let isComplete: Bool = try await self.call(target) { broker, result in
                    let isDecoded = arriving.value.add(image) && arriving.value.complete()
                    broker.finish(claim, arrived: [arriving.value], refusal: nil) { result.succeed(isDecoded) }
                    for _ in 0..<2 { Self.redirect("t", at: broker) }
                }
                #expect(isComplete)
                try await outgoing.run { $0.leave(keepsRoutes: false) }
                try await client.expectMessage("t", "t")
                try await client.expectNothing()
            }
        }
    }

    @Test("while a merging session holds too many redirected messages, their senders wait and no message is lost")
    func redirectionsBeyondBudget() async throws {
        try await TestBroker.run { source async throws in
            // With one shard, the session holds the message before `redirect` returns.
            try await TestBroker.run(.test { $0.shards = 1 }) { target async throws in
                for node in [source, target] { node.broker.enableReconciliation() }
                let earlier = try await source.connect("s", isPersistent: true)
                try await earlier.subscribe("t")
                try await earlier.disconnect()
                let client = try await target.connect("s", isPersistent: true)
                try await client.subscribe("t")
                let claim = try await self.claim(at: target)
                let outgoing = try #require(try await self.cutover.fence("s", at: source))
                let arriving = try await self.cutover.receive(["t": 1], "s", at: target)
                let image = try await outgoing.capture()
                let heldAtConfirmation: [Int] = try await self.call(target) { broker, result in
                    #expect(arriving.value.add(image) && arriving.value.complete())
                    broker.finish(claim, arrived: [arriving.value], refusal: nil) {}
                    Self.exceedRedirectionBudget(at: broker, result)
                }
                #expect(heldAtConfirmation == [0, 0])
                try await outgoing.run { $0.leave(keepsRoutes: false) }
                try await client.expectMessage("t", "t")
                try await client.expectNothing()
            }
        }
    }

    /// Redirects a message beyond the budget, and reports the bytes held when the outbox and a peer are confirmed.
    private static func exceedRedirectionBudget(at broker: Broker, _ result: EventLoopPromise<[Int]>) {
        let shared = broker.shared
        let mark = shared.memoryMarkBytes.exchange(16, ordering: .relaxed)
        var confirmations: [Int] = []
        let confirm: () -> Void = {
            confirmations.append(shared.reconciliation.redirections.heldBytes)
            guard confirmations.count == 2 else { return }
            // The outbox checks the budget only after this function has returned.
            shared.memoryMarkBytes.store(mark, ordering: .relaxed)
            result.succeed(confirmations)
        }
        Self.redirect("t", at: broker)
        #expect(broker.linkShard.holdsTooManyRedirections)
        OutboxRouter(of: broker).whenRedirected(confirm)
        let peer = broker.attachPeer(name: "b")
        let position = PeerPosition(name: "b", epoch: 1, stream: 1, sequence: 1)
        let none = UnsafeRawBufferPointer(start: nil, count: 0)
        let areStored = broker.publishFromPeer(peer.slot, none, position: position, stored: confirm).areStored
        #expect(!areStored)
        if areStored { confirm() }
    }

    /// Redirects a message from an outbox, with its topic as the payload.
    private static func redirect(_ topic: String, at broker: Broker) {
        var records = ByteBuffer()
        Array(topic.utf8).withUnsafeBytes { bytes in
            let none = UnsafeRawBufferPointer(start: nil, count: 0)
            var message = MessageView(topic: bytes, properties: none, payload: bytes, qos: .atLeastOnce, retain: false)
            message.id = MessageID(stream: 7, sequence: 1)
            MessageRecord.appendWithLength(message, qos: .atLeastOnce, to: &records)
        }
        OutboxRouter(of: broker).redirect(records, Redirection(failedPrimary: Redirection.unknownNode), through: [])
    }

    private func migrate(
        from source: TestBroker,
        to target: TestBroker,
        _ interruption: Interruption,
        sourceDisk: MemoryStorage
    ) async throws {
        for node in [source, target] { node.broker.enableReconciliation() }
        let client = try await source.connect("s", isPersistent: true)
        try await client.subscribe("t")
        let publisher = try await source.connect("p")
        for number in 0..<2 {
            try await publisher.publish("t", "\(number)")
            try await client.expectMessage("t", "\(number)", acknowledges: false)
        }
        try await client.disconnect()
        for number in 2..<60 { try await publisher.publish("t", "\(number)") }
        let releases: Bool = interruption == .afterRelease
        if interruption != .never {
            let (outgoing, claim) = try await self.transfer(pages: 30, from: source, to: target, releases: releases)
            try await outgoing.run { $0.takeBack() }
            try await self.cutover.respond(claim, at: target, refusal: .serverBusy)
            try await eventually("only a released prefix is kept") { target.broker.hasSession(of: "s") == releases }
            let remaining: Int = try await self.count(sourceDisk)
            let hasShrunk: Bool = remaining < 60
            #expect(hasShrunk == releases)
        }
        let (outgoing, claim) = try await self.transfer(pages: 25, from: source, to: target, releases: releases)
        try await publisher.publish("t", "60")
        let arriving = try await self.cutover.receive(["t": 1], "s", at: target)
        let image: ByteBuffer = try await outgoing.capture()
        let isComplete: Bool = try await self.call(target) { broker, result in
            let isDecoded: Bool = arriving.value.add(image) && arriving.value.complete()
            broker.finish(claim, arrived: [arriving.value], refusal: nil) { result.succeed(isDecoded) }
        }
        #expect(isComplete)
        try await outgoing.run { $0.leave(keepsRoutes: false) }
        let again = try await target.reconnect("s")
        for number in 0...60 { try await again.expectMessage("t", "\(number)", dup: number < 2) }
        try await again.expectNothing()
    }
}
