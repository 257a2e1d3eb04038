import NIOCore
import Protocol
import TestSupport
import Testing

@testable import DunlinStorage
@testable import LocalBroker

@Suite("Bridge sessions")
struct BridgeSessionTests {
    /// Returns a configuration whose client limits are so small that most of a queue is kept only in storage.
    private func configuration(
        _ policy: BridgeSessionPolicy? = BridgeSessionPolicy(queueBytes: 1 << 20),
        storage: MemoryStorage? = nil
    ) -> BrokerConfiguration {
        .test {
            if let storage { $0.storage = .custom(storage) }
            $0.bridgePolicies["hq"] = policy
            $0.systemInterval = .zero
            $0.queueMemoryBytes = 16
            $0.maximumQueuedMessages = 2
            $0.queueFullPolicy = .dropOldest
            $0.maximumInflight = 1
            $0.maximumSessionExpiryInterval = .zero
        }
    }

    @discardableResult
    private func subscribed(_ test: TestBroker, _ qos: QoS = .atLeastOnce) async throws -> TestBridgeLink {
        let bridge = try await TestBridgeLink.open(test.broker)
        try await bridge.client.subscribe("t", qos)
        return bridge
    }

    /// Publishes each number as a message. A number with two digits produces a record of 15 bytes.
    private func publish(_ numbers: Range<Int>, _ qos: QoS = .atLeastOnce, _ test: TestBroker) async throws {
        let publisher = try await test.connect("p\(numbers.lowerBound)")
        for number in numbers { try await publisher.publish("t", "\(number)", qos) }
        try await publisher.expectNothing()
        try await test.settle()
    }

    private func expectQueue(_ count: Int, dropped: Int = 0, _ broker: Broker) async throws {
        try await eventually("\(count) messages are queued and \(dropped) dropped") {
            let status = await broker.bridgeSessions().first
            return status?.queuedMessages == count && status?.dropped == dropped
        }
    }

    private func texts(_ numbers: Range<Int>) -> [String] { numbers.map { "\($0)" } }

    @Test("while a bridge is not forwarding, QoS 0 messages are queued for it and survive a restart")
    func upgrade() async throws {
        let configuration = self.configuration(storage: MemoryStorage())
        try await TestBroker.run(configuration) { test in
            let bridge = try await self.subscribed(test)
            try await self.publish(10..<20, .atMostOnce, test)
            try await bridge.client.expectNothing()
            try await bridge.client.channel.close()
            try await self.publish(20..<30, .atMostOnce, test)
            _ = try await TestBridgeLink.open(test.broker)
            try await self.publish(30..<40, .atMostOnce, test)
        }
        try await TestBroker.run(configuration) { test in
            try await self.publish(40..<50, .atMostOnce, test)
            let messages = try await TestBridgeLink.open(test.broker).drain(40)
            #expect(messages.map(\.text) == self.texts(10..<50))
        }
    }

    @Test("with QoS upgrades off, a bridge forwards QoS 0 messages only while its send window is open")
    func noUpgrade() async throws {
        var configuration = self.configuration()
        configuration.queuesAtMostOnce = true
        try await TestBroker.run(configuration) { test in
            let bridge = try await self.subscribed(test, .exactlyOnce)
            await test.broker.setBridgePolicies(["hq": BridgeSessionPolicy(queueBytes: 1_000, upgradesQoS: false)])
            try await self.publish(10..<11, .atMostOnce, test)
            try await self.publish(11..<12, .atLeastOnce, test)
            #expect(try await bridge.drain(1).map(\.text) == ["11"])
            try await self.publish(12..<13, .atMostOnce, test)
            try await bridge.client.expectMessage("t", "12", .atMostOnce)
        }
    }

    @Test(
        "a full bridge queue drops the oldest or the newest messages, as its policy says",
        arguments: [false, true],
        [false, true]
    )
    func fullQueue(dropsOldest: Bool, isStored: Bool) async throws {
        let policy = BridgeSessionPolicy(queueBytes: 300, dropsOldest: dropsOldest)
        try await TestBroker.run(self.configuration(policy, storage: isStored ? MemoryStorage() : nil)) { test in
            let bridge = try await self.subscribed(test)
            try await self.publish(10..<60, .atMostOnce, test)
            try await test.connect("large").publish("t", String(repeating: "x", count: 400))
            try await self.expectQueue(20, dropped: 31, test.broker)
            let expected = self.texts(dropsOldest ? 40..<60 : 10..<30)
            #expect(try await bridge.drain(20).map(\.text) == expected)
        }
    }

    @Test("a bridge with a queue size of 0 queues nothing while its send window is closed")
    func noQueue() async throws {
        try await TestBroker.run(self.configuration(BridgeSessionPolicy(queueBytes: 0))) { test in
            let bridge = try await self.subscribed(test)
            try await self.publish(10..<12, .atLeastOnce, test)
            try await bridge.with { $0.setWindow(1) }
            try await self.publish(12..<15, .atLeastOnce, test)
            #expect(try await bridge.drain(3).map(\.text) == self.texts(12..<15))
        }
    }

    @Test("the session of a bridge that is no longer configured keeps its queue but accepts no new messages")
    func orphan() async throws {
        let storage = MemoryStorage()
        try await TestBroker.run(self.configuration(storage: storage)) { test in
            try await self.subscribed(test)
            try await self.publish(10..<40, .atMostOnce, test)
        }
        try await TestBroker.run(self.configuration(nil, storage: storage)) { test in
            try await self.publish(40..<42, .atLeastOnce, test)
            let messages = try await TestBridgeLink.open(test.broker).drain(30)
            #expect(messages.map(\.text) == self.texts(10..<40))
        }
    }

    @Test("a bridge session in a promoted replica follows the bridge policies of the hosting node")
    func promotedReplica() async throws {
        let storage = MemoryStorage()
        try await TestBroker.run(self.configuration(storage: storage)) { try await self.subscribed($0) }
        try await TestBroker.run(self.configuration(nil)) { test in
            let replica = try await test.broker.makePromotedReplica(
                name: "n~1",
                storage: storage,
                nowMilliseconds: 1_000_000,
                willsHeldSeconds: 0,
                epoch: 1,
                freed: FreedIdentifiers(after: 0)
            )
            await replica.publishBridgeState(clientID: "g", localTopic: "t", isConnected: false)
            await test.broker.setBridgePolicies(["hq": BridgeSessionPolicy(queueBytes: 1_000)])
            await replica.publishBridgeState(clientID: "g", localTopic: "t", isConnected: true)
            #expect(await replica.bridgeSessions().map(\.queuedMessages) == [1])
            await replica.stop()
        }
    }

    @Test("after a restart, a bridge resumes QoS 2 flows with the same packet identifiers once its send window opens")
    func restart() async throws {
        let configuration = self.configuration(storage: MemoryStorage())
        var sent: [UInt16] = []
        try await TestBroker.run(configuration) { test in
            let bridge = try await self.subscribed(test, .exactlyOnce)
            try await bridge.with { $0.setWindow(2) }
            try await self.publish(10..<12, .atMostOnce, test)
            for _ in 0..<2 { sent.append(try await bridge.next().packetID) }
            try await bridge.client.send(.ack(Ack(.pubRec, packetID: sent[0])))
            try await bridge.client.expect(.ack(Ack(.pubRel, packetID: sent[0])))
        }
        try await TestBroker.run(configuration) { test in
            let bridge = try await TestBridgeLink.open(test.broker)
            try await bridge.client.publish("t", "incoming")
            try await bridge.client.expectNothing()
            try await self.expectQueue(2, test.broker)
            try await bridge.with { $0.setWindow(2) }
            let packets = [try await bridge.client.next(), try await bridge.client.next()]
            #expect(packets.contains(.ack(Ack(.pubRel, packetID: sent[0]))))
            #expect(packets.contains(.message("t", "11", .exactlyOnce, id: sent[1])))
        }
    }

    @Test("a bridge sends PUBREL for a dropped QoS 2 message that the remote broker may have received")
    func releasesDropped() async throws {
        let configuration = self.configuration(BridgeSessionPolicy(queueBytes: 15), storage: MemoryStorage())
        var packetID: UInt16 = 0
        try await TestBroker.run(configuration) { test in
            let bridge = try await self.subscribed(test, .exactlyOnce)
            try await bridge.with { $0.setWindow(1) }
            try await self.publish(10..<11, .atLeastOnce, test)
            packetID = try await bridge.next().packetID
        }
        try await TestBroker.run(configuration) { test in
            try await self.publish(11..<12, .atLeastOnce, test)
            let bridge = try await TestBridgeLink.open(test.broker)
            try await bridge.client.expectNothing()
            try await bridge.with { $0.setWindow(1) }
            try await bridge.client.expect(.ack(Ack(.pubRel, packetID: packetID)))
            #expect(try await bridge.next().text == "11")
        }
    }

    @Test("a full bridge queue makes room for a new message by discarding expired messages, even from its middle")
    func expiredInFullQueue() async throws {
        try await TestBroker.run(self.configuration(BridgeSessionPolicy(queueBytes: 1_000))) { test in
            let bridge = try await self.subscribed(test)
            try await self.publish(10..<11, .atLeastOnce, test)
            let publisher = try await test.connect("expiring")
            for _ in 0..<100 {
                var message = Publish(topic: "t", payload: ByteBuffer(string: "00"), qos: .atLeastOnce, packetID: 1)
                message.properties.messageExpiryInterval = 0
                try await publisher.send(.publish(message))
                try await publisher.expect(.ack(Ack(.pubAck, packetID: 1)))
            }
            try await self.publish(11..<41, .atLeastOnce, test)
            try await bridge.with { $0.setWindow(100) }
            for text in self.texts(10..<41) { #expect(try await bridge.next().text == text) }
        }
    }

    @Test("a bridge repeats the PUBREL for a dropped message after each restart until it receives PUBCOMP")
    func storedRelease() async throws {
        let storage = MemoryStorage()
        let policy = BridgeSessionPolicy(queueBytes: 1_000, maximumAgeSeconds: 0)
        let release = Packet.ack(Ack(.pubRel, packetID: 1))
        try await TestBroker.run(self.configuration(policy, storage: storage)) { test in
            let bridge = try await self.subscribed(test, .exactlyOnce)
            try await self.publish(10..<11, .atLeastOnce, test)
            try await bridge.with { $0.setWindow(1) }
            try await bridge.client.expect(release)
        }
        try await TestBroker.run(self.configuration(storage: storage)) { test in
            let bridge = try await TestBridgeLink.open(test.broker, window: 1)
            try await bridge.client.expect(release)
            try await bridge.client.send(.ack(Ack(.pubComp, packetID: 1)))
            try await bridge.client.expectNothing()
        }
        try await TestBroker.run(self.configuration(storage: storage)) { test in
            try await TestBridgeLink.open(test.broker, window: 1).client.expectNothing()
        }
    }

    @Test("retained QoS 0 messages queued for a bridge survive a restart, and can be sent again on request")
    func retained() async throws {
        let configuration = self.configuration(storage: MemoryStorage())
        try await TestBroker.run(configuration) { test in
            let publisher = try await test.connect("p")
            for number in 10..<50 { try await publisher.publish("r/\(number)", "\(number)", .atMostOnce, retain: true) }
            try await publisher.expectNothing()
            try await TestBridgeLink.open(test.broker).client.subscribe("r/#")
            try await self.expectQueue(40, test.broker)
        }
        try await TestBroker.run(configuration) { test in
            let bridge = try await TestBridgeLink.open(test.broker)
            #expect(try await bridge.drain(40).filter(\.retain).map(\.text).sorted() == self.texts(10..<50))
            try await bridge.with { $0.resendRetained(filters: ["r/#", "unknown"]) }
            #expect(try await bridge.drain(40).map(\.text).sorted() == self.texts(10..<50))
        }
    }

    @Test("on a full disk, a bridge drops and counts newly published QoS 0 messages but still queues retained messages")
    func fullDisk() async throws {
        try await TemporaryDirectory.with { directory in
            var configuration = self.configuration()
            configuration.storage = .directory(directory)
            try await TestBroker.run(configuration) { test in
                let publisher = try await test.connect("p")
                try await publisher.publish("t", "retained", .atMostOnce, retain: true)
                try await publisher.expectNothing()
                let space = try #require(test.broker.shared.storage?.space)
                space.onSubmitted(bytes: Int.max / 2)
                try await eventually("no credit is left") { !space.fits(bytes: 1) }
                let bridge = try await self.subscribed(test)
                try await self.publish(10..<11, .atMostOnce, test)
                try await self.expectQueue(1, dropped: 1, test.broker)
                #expect(space.isFull)
                #expect(try await bridge.drain(1).map(\.text) == ["retained"])
            }
        }
    }

    @Test("a bridge's maximum queue age drops older messages and caps the Message Expiry Interval")
    func age() async throws {
        let policy = BridgeSessionPolicy(queueBytes: 1_000, maximumAgeSeconds: 0)
        try await TestBroker.run(self.configuration(policy)) { test in
            let bridge = try await self.subscribed(test)
            try await self.publish(10..<13, .atLeastOnce, test)
            await test.broker.setBridgePolicies(["hq": BridgeSessionPolicy(queueBytes: 1_000, maximumAgeSeconds: 900)])
            try await self.publish(13..<14, .atLeastOnce, test)
            try await self.expectQueue(1, dropped: 3, test.broker)
            let expiry = try await bridge.drain(1)[0].properties.messageExpiryInterval
            #expect((1...900).contains(expiry ?? 0))
        }
    }

    @Test("a bridge's $bridge/in/ filters receive no messages, and clients cannot use a bridge's client ID")
    func reserved() async throws {
        try await TestBroker.run(self.configuration()) { test in
            let bridge = try await TestBridgeLink.open(test.broker, window: 1)
            try await bridge.client.subscribe("$bridge/in/#")
            #expect(try await bridge.with { $0.subscriptions.map(\.filter) } == ["$bridge/in/#"])
            try await test.connect("p").publish("$bridge/in/a", "x")
            let client = try await test.client()
            try await client.send(.connect(.test("$bridge/hq")))
            try await client.expect(.connAck(ConnAck(sessionPresent: false, reason: .clientIdentifierNotValid)))
            try await test.settle()
            try await bridge.client.expectNothing()
        }
    }

    @Test(
        "a bridge stays connected when messages from the remote broker exceed the local broker's limits",
        arguments: [false, true]
    )
    func incomingLimits(allowsRetained: Bool) async throws {
        var configuration = self.configuration()
        configuration.allowsRetained = allowsRetained
        configuration.maximumRetainedMessages = 1
        configuration.maximumPacketSize = 200
        configuration.receiveMaximum = 1
        try await TestBroker.run(configuration) { test in
            let client = try await TestBridgeLink.open(test.broker).client
            try await client.send(.message("t", String(repeating: "x", count: 300), .atLeastOnce, id: 9))
            guard case .ack(let refusal) = try await client.next() else { throw TestClient.Failure.closed }
            #expect(refusal.reason == .implementationSpecificError)
            for id: UInt16 in 1...3 {
                try await client.send(.message("t/\(id)", "x", .exactlyOnce, retain: true, id: id))
                try await client.expect(.ack(Ack(.pubRec, packetID: id)))
            }
        }
    }

    @Test("after a bridge forgets its incoming QoS 2 packet identifiers, a message that reuses one is delivered as new")
    func clearReceipts() async throws {
        try await TestBroker.run(self.configuration(storage: MemoryStorage())) { test in
            let subscriber = try await test.connect("s")
            try await subscriber.subscribe("t", .atMostOnce)
            let bridge = try await TestBridgeLink.open(test.broker)
            for _ in 0..<2 {
                try await bridge.client.send(.message("t", "x", .exactlyOnce, id: 1))
                try await bridge.client.expect(.ack(Ack(.pubRec, packetID: 1)))
                try await subscriber.expectMessage("t", "x", .atMostOnce)
                try await bridge.with { $0.clearReceipts() }
            }
        }
    }

    @Test("a restored message is not sent while another with the same packet identifier is in flight")
    func identifierCollision() {
        var log = SessionQueue()
        for (index, packetID) in [UInt16(7), 8, 7].enumerated() {
            let entry = SessionQueue.Entry(
                offset: 0,
                length: 0,
                packetID: packetID,
                qos: .exactlyOnce,
                retain: false,
                share: 0,
                subscriptionIdentifier: 0,
                message: UInt64(index + 1)
            )
            [UInt8(2), 0, 1, 116].withUnsafeBytes { log.restore(RecordView($0), entry) }
        }
        while log.canSend(window: 10) {
            log.sendNext { _, _ in true }
            log.updateGaps()
        }
        #expect(log.inFlight == 2)
    }

    @Test("publishers are slowed while too many bridge messages wait to be stored, unless the disk makes no progress")
    func unstoredBacklog() {
        var backlog = UnstoredBacklog()
        let now = NIODeadline.uptimeNanoseconds(1)
        let small = backlog.add(size: 1, now: now)
        #expect(small == nil && !backlog.slowsPublishers(now: now))
        let bytes = backlog.add(size: UnstoredBacklog.bytesMax, now: now)
        #expect(backlog.isFull && backlog.slowsPublishers(now: now))
        #expect(!backlog.slowsPublishers(now: now + UnstoredBacklog.timeout))
        backlog.onStored(bytes ?? 0, now: now)
        #expect(!backlog.isHigh)
    }
}
