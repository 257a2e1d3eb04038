import NIOCore
import Protocol
import TestSupport
import Testing

@testable import DunlinStorage
@testable import LocalBroker

/// Tests the tail of a queue: the messages that are only in storage.
@Suite("Queues that are longer than the memory")
struct StoredTailTests {
    /// A memory limit, in bytes, that holds about twenty of these tests' messages.
    private static let memory = 1024

    private func configuration(
        _ storage: any Storage,
        _ configure: (inout BrokerConfiguration) -> Void = { _ in }
    ) -> BrokerConfiguration {
        .test {
            $0.storage = .custom(storage)
            $0.systemInterval = .zero
            $0.queueMemoryBytes = Self.memory
            configure(&$0)
        }
    }

    /// Creates an offline session, and queues messages with these numbers for it.
    private func fill(
        _ broker: TestBroker,
        _ numbers: Range<Int>,
        filter: String = "t",
        qos: QoS = .exactlyOnce
    ) async throws {
        let client = try await broker.connect("c", isPersistent: true)
        try await client.subscribe(filter, qos)
        try await client.disconnect()
        try await self.publish(broker, numbers)
    }

    private func publish(_ broker: TestBroker, _ numbers: Range<Int>) async throws {
        let publisher = try await broker.connect("p")
        try await publisher.publish(numbers)
        try await publisher.disconnect()
    }

    private func texts(_ numbers: Range<Int>) -> [String] { numbers.map { "\($0)" } }

    private func isEmpty(_ storage: any Storage) async throws -> Bool {
        for table in [StorageTable.deliveries, .messages] where try await !storage.all(table).isEmpty { return false }
        return true
    }

    // MARK: The order

    @Test("queued messages beyond a queue's memory limit are kept only in storage, and are delivered in order")
    func order() async throws {
        let storage = MemoryStorage()
        try await TestBroker.run(self.configuration(storage)) { broker async throws in
            try await self.fill(broker, 0..<200)
            let log = try await broker.log(of: "c")
            #expect(log.waitingCount == 200)
            #expect(log.heldWaitingCount < 40)
            #expect(try await storage.all(.deliveries).count == 200)
            let client = try await broker.reconnect("c")
            // New messages are queued after the stored ones.
            try await self.publish(broker, 200..<210)
            #expect(try await client.take(210) == self.texts(0..<210))
            try await client.expectNothing()
            #expect(try await eventually { try await self.isEmpty(storage) })
            #expect(try await broker.log(of: "c").byteCount == 0)
        }
    }

    @Test("a long queue survives a restart without being loaded into memory completely")
    func nextBroker() async throws {
        try await TemporaryDirectory.with { directory in
            let configuration = BrokerConfiguration.test {
                $0.storage = .directory(directory)
                $0.queueMemoryBytes = Self.memory
            }
            var log = SessionQueue()
            try await TestBroker.run(configuration) { broker async throws in
                try await self.fill(broker, 0..<200)
                log = try await broker.log(of: "c")
            }
            try await TestBroker.run(configuration) { broker async throws in
                let restored = try await broker.log(of: "c")
                #expect(restored.heldWaitingCount == log.heldWaitingCount)
                #expect(restored.waitingCount == log.waitingCount)
                #expect(restored.byteCount == log.byteCount)
                let client = try await broker.reconnect("c")
                #expect(try await client.take(200) == self.texts(0..<200))
            }
        }
    }

    @Test(
        "two sessions whose queues are too long to load at startup both receive all their messages",
        .enabled(if: TestEnvironment.isFull, "needs the optimized build")
    )
    func summedUp() async throws {
        try await TemporaryDirectory.with { directory in
            let configuration = BrokerConfiguration.test {
                $0.storage = .directory(directory)
                $0.queueMemoryBytes = 64 * Self.memory
            }
            let count = QueueLoader.countMax + 2_000
            var logs: [String: SessionQueue] = [:]
            try await TestBroker.run(configuration) { broker async throws in
                let other = try await broker.connect("d", isPersistent: true)
                try await other.subscribe("t", .atLeastOnce)
                try await other.disconnect()
                try await self.fill(broker, 0..<0, qos: .atLeastOnce)
                for first in stride(from: 0, to: count, by: 500) { try await self.publish(broker, first..<first + 500) }
                for id in ["c", "d"] { logs[id] = try await broker.log(of: id) }
            }
            try await TestBroker.run(configuration) { broker async throws in
                for (id, log) in logs {
                    let restored = try await broker.log(of: id)
                    #expect(restored.waitingCount == count && restored.byteCount == log.byteCount)
                    #expect(restored.lastMessage == log.lastMessage && restored.lastPacketID == log.lastPacketID)
                }
                try await self.publish(broker, count..<count + 1)
                for id in ["c", "d"] {
                    let client = try await broker.reconnect(id)
                    #expect(try await client.take(count + 1) == self.texts(0..<count + 1))
                }
            }
        }
    }

    @Test("after a restart, a QoS 2 message is not resent if the client sent PUBREC, even if it is only in storage")
    func received() async throws {
        let storage = MemoryStorage()
        try await TestBroker.run(self.configuration(storage)) { broker async throws in
            try await self.fill(broker, 0..<0)
            let client = try await broker.reconnect("c")
            let publisher = try await broker.connect("p")
            for number in 0..<100 { try await publisher.publish("t", "\(number)", .exactlyOnce) }
            for _ in 0..<60 { _ = try await client.nextMessage() }
            // Send PUBREC only for the last message received. That PUBREC implies that all earlier messages were sent
            // too.
            let last = try await client.nextMessage()
            try await client.send(.ack(Ack(.pubRec, packetID: last.packetID)))
            while try await client.next() != .ack(Ack(.pubRel, packetID: last.packetID)) {}
        }
        try await TestBroker.run(self.configuration(storage)) { broker async throws in
            #expect(try await broker.log(of: "c").inFlight == 100)
            let client = try await broker.reconnect("c")
            let payloads = try await client.take(99, finishing: 100)
            #expect(payloads == self.texts(0..<60) + self.texts(61..<100))
            #expect(try await eventually { try await self.isEmpty(storage) })
        }
    }

    @Test("a queue keeps more of its messages in memory while its client is connected than while it is offline")
    func connected() async throws {
        let storage = MemoryStorage()
        try await TestBroker.run(self.configuration(storage) { $0.queueMemoryBytes = 64 }) { broker async throws in
            try await self.fill(broker, 0..<0)
            let client = try await broker.reconnect("c") { $0.receiveMaximum = 1 }
            try await self.publish(broker, 0..<100)
            #expect(try await broker.log(of: "c").heldWaitingCount == 99)
            try await self.publish(broker, 100..<1000)
            let held = try await broker.log(of: "c").heldWaitingCount
            #expect(200..<500 ~= held)
            try await client.abort()
            #expect(try await eventually { try await broker.log(of: "c").heldWaitingCount < 40 })
            #expect(try await broker.log(of: "c").waitingCount == 999)
            let again = try await broker.reconnect("c")
            #expect(try await again.take(1000) == self.texts(0..<1000))
            try await again.expectNothing()
            #expect(try await eventually { try await self.isEmpty(storage) })
            #expect(try await broker.log(of: "c").byteCount == 0)
        }
    }

    @Test("a queue keeps its order if it is moved to storage while one of its pages is being read")
    func lateRead() async throws {
        let storage = FaultyStorage()
        try await TestBroker.run(self.configuration(storage)) { broker async throws in
            try await self.fill(broker, 0..<200)
            let log = try await broker.log(of: "c")
            storage.hold()
            // Half of the messages in memory are in flight, so the next page is requested. Then the rest moves to
            // storage.
            let client = try await broker.reconnect("c") { $0.receiveMaximum = 12 }
            #expect(try await eventually { try await broker.log(of: "c").inFlight == 12 })
            #expect(try await broker.log(of: "c").entries.count == log.entries.count)
            try await self.shrinkQueue(broker)
            storage.release()
            #expect(try await client.take(200) == self.texts(0..<200))
        }
    }

    /// Moves all queued messages from memory to the tail, as if the client had gone offline.
    private func shrinkQueue(_ broker: TestBroker) async throws {
        for shard in broker.broker.shards {
            try await shard.eventLoop.submit {
                shard.value.sessions[ClientID(text: "c")]?.state.queue.moveToTail(memory: 0)
            }.get()
        }
    }

    @Test("messages stay in order if a session changes shards while its queue is being read from storage")
    func moving() async throws {
        let storage = FaultyStorage()
        try await TestBroker.run(self.configuration(storage)) { broker async throws in
            try await self.fill(broker, 0..<200)
            storage.hold()
            var clients: [TestClient] = []
            for _ in 0..<4 { clients.append(try await broker.reconnect("c") { $0.receiveMaximum = 5 }) }
            storage.release()
            let client = try #require(clients.last)
            #expect(try await client.take(200) == self.texts(0..<200))
            try await client.expectNothing()
            #expect(try await eventually { try await self.isEmpty(storage) })
        }
    }

    /// A client repeatedly connects, receives some messages, and disconnects or is taken over. Meanwhile, messages are
    /// published and the broker restarts.
    @Test(
        "random reconnects and restarts neither lose nor duplicate any message of a long stored queue",
        arguments: TestEnvironment.scaled(1...UInt64(2), full: 1...6)
    )
    func anything(seed: UInt64) async throws {
        var random = SplitMix64(seed: seed)
        let storage = MemoryStorage()
        let isReceivedLimited = Bool.random(using: &random)
        var published = 0
        var finished = 0
        try await TestBroker.run(self.configuration(storage)) { try await self.fill($0, 0..<0) }
        for _ in 0..<3 {
            try await TestBroker.run(self.configuration(storage)) { broker async throws in
                for _ in 0..<6 {
                    let publisher = try await broker.connect("p")
                    let numbers = published..<(published + Int.random(in: 0...80, using: &random))
                    published = numbers.upperBound
                    async let isPublished: Void = publisher.publish(numbers)
                    if Bool.random(using: &random) { try await isPublished }
                    let client = try await broker.reconnect("c") { properties in
                        if isReceivedLimited { properties.receiveMaximum = 7 }
                    }
                    let count = Int.random(in: 0...(published - finished), using: &random)
                    #expect(try await client.take(count) == self.texts(finished..<(finished + count)))
                    finished += count
                    if Bool.random(using: &random) { try await client.abort() }
                    try await isPublished
                }
            }
        }
        try await TestBroker.run(self.configuration(storage)) { broker async throws in
            let client = try await broker.reconnect("c")
            #expect(try await client.take(published - finished) == self.texts(finished..<published))
            try await client.expectNothing()
            #expect(try await eventually { try await self.isEmpty(storage) })
        }
    }

    // MARK: Ending a session

    enum End: CaseIterable { case cleanStart, expiryZero, anotherLife }

    @Test(
        "ending a session deletes its long stored queue, except for messages that another session needs",
        arguments: End.allCases
    )
    func ended(end: End) async throws {
        let storage = MemoryStorage()
        try await TestBroker.run(self.configuration(storage)) { broker async throws in
            try await self.fill(broker, 0..<200)
            // Messages that are also queued for another session must stay.
            let other = try await broker.connect("d", isPersistent: true)
            try await other.subscribe("t")
            try await other.disconnect()
            try await self.publish(broker, 200..<210)
            if end == .cleanStart { _ = try await broker.connect("c") }
            if end == .expiryZero {
                let client = try await broker.reconnect("c")
                var disconnect = Disconnect()
                disconnect.properties.sessionExpiryInterval = 0
                try await client.send(.disconnect(disconnect))
                while try await client.next() != nil {}
            }
            guard end != .anotherLife else { return }
            #expect(try await eventually { try await storage.all(.deliveries).count == 10 })
            #expect(try await eventually { try await storage.all(.sessions).count == 1 })
            #expect(try await eventually { try await storage.all(.messages).count == 10 })
        }
        if end == .anotherLife {
            // Simulate a crash after the session was deleted, but before its messages were.
            let key = try #require(try await storage.all(.sessions).first?.key)
            try await storage.write([.delete(key)], isDurable: true)
        }
        try await TestBroker.run(self.configuration(storage)) { broker async throws in
            #expect(broker.sessionCount == 1)
            let client = try await broker.reconnect("d")
            #expect(try await client.take(10) == self.texts(200..<210))
            #expect(try await eventually { try await self.isEmpty(storage) })
            #expect(try await storage.all(.subscriptions).count == 1)
        }
    }

    @Test("a client that resumes with a session expiry of 0 still receives its whole stored queue")
    func withoutSession() async throws {
        let storage = MemoryStorage()
        try await TestBroker.run(self.configuration(storage)) { broker async throws in
            try await self.fill(broker, 0..<200)
            let client = try await broker.reconnect("c") { $0.sessionExpiryInterval = 0 }
            #expect(try await client.take(200) == self.texts(0..<200))
            try await client.disconnect()
            #expect(try await eventually { try await storage.all(.sessions).isEmpty })
            #expect(try await eventually { try await self.isEmpty(storage) })
        }
    }

    @Test("when a share group member's session ends, even its messages that are only in storage go to another member")
    func share() async throws {
        let storage = MemoryStorage()
        try await TestBroker.run(self.configuration(storage)) { broker async throws in
            try await self.fill(broker, 0..<100, filter: "$share/g/t")
            #expect(try await broker.log(of: "c").tail.count > 0)
        }
        try await TestBroker.run(self.configuration(storage)) { broker async throws in
            #expect(try await broker.log(of: "c").tail.count > 0)
            let other = try await broker.connect("d")
            try await other.subscribe("$share/g/t", .exactlyOnce)
            _ = try await broker.connect("c")
            #expect(try await other.take(100) == self.texts(0..<100))
        }
    }

    @Test("messages that expire in the stored part of a long queue are dropped instead of sent")
    func expired() async throws {
        let storage = MemoryStorage()
        try await TestBroker.run(self.configuration(storage)) { broker async throws in
            try await self.fill(broker, 0..<0)
            let publisher = try await broker.connect("p")
            var properties = Properties()
            properties.messageExpiryInterval = 1
            for number in 0..<60 { try await publisher.publish("t", "\(number)", properties: properties) }
            try await publisher.publish("t", "60")
            let end = BrokerShared.wallClock() + 1000
            #expect(try await eventually { BrokerShared.wallClock() > end })
            let client = try await broker.reconnect("c")
            #expect(try await client.take(1) == ["60"])
            #expect(await broker.statistics.droppedExpired == 60)
            #expect(try await eventually { try await self.isEmpty(storage) })
        }
    }

    // MARK: Limits

    @Test("messages that are only in storage count against the queue's message limit", arguments: [false, true])
    func messageLimit(dropsOldest: Bool) async throws {
        let storage = MemoryStorage()
        let configuration = self.configuration(storage) {
            $0.maximumQueuedMessages = 100
            $0.queueFullPolicy = dropsOldest ? .dropOldest : .dropNewest
        }
        try await TestBroker.run(configuration) { broker async throws in
            try await self.fill(broker, 0..<300)
            #expect(try await eventually { try await broker.log(of: "c").waitingCount == 100 })
            #expect(await broker.statistics.droppedQueueFull == 200)
            #expect(try await eventually { try await storage.all(.deliveries).count == 100 })
            let client = try await broker.reconnect("c")
            #expect(try await client.take(100) == self.texts(dropsOldest ? 200..<300 : 0..<100))
            try await client.expectNothing()
        }
    }

    @Test("messages that are only in storage count against the queue's byte limit")
    func byteLimit() async throws {
        let configuration = self.configuration(MemoryStorage()) { $0.maximumQueuedBytes = 10_000 }
        try await TestBroker.run(configuration) { broker async throws in
            try await self.fill(broker, 0..<0)
            let publisher = try await broker.connect("p")
            for _ in 0..<30 { try await publisher.publish("t", String(repeating: "x", count: 500)) }
            let log = try await broker.log(of: "c")
            #expect(log.byteCount < 10_000)
            #expect(log.waitingCount == 19)
            #expect(log.heldWaitingCount <= 2)
        }
    }

    // MARK: Faults

    @Test("a failed read of a long queue from storage is retried, and no message is lost")
    func failedRead() async throws {
        let storage = FaultyStorage()
        try await TestBroker.run(self.configuration(storage)) { broker async throws in
            try await self.fill(broker, 0..<200)
            storage.readError = .failed(reason: "test")
            let client = try await broker.reconnect("c")
            let held = try await broker.log(of: "c").entries.count
            #expect(try await client.take(held) == self.texts(0..<held))
            #expect(try await eventually { storage.failedReads > 1 })
            // Publishing still works.
            try await self.publish(broker, 200..<210)
            try await client.expectNothing()
            storage.readError = nil
            #expect(try await client.take(210 - held) == self.texts(held..<210))
            #expect(try await eventually { try await self.isEmpty(storage) })
        }
    }

    @Test("the stored part of a long queue is delivered even while the disk is full")
    func fullDisk() async throws {
        let storage = FaultyStorage()
        try await TestBroker.run(self.configuration(storage) { $0.queueMemoryBytes = 2048 }) { broker async throws in
            try await self.fill(broker, 0..<60, qos: .atLeastOnce)
            storage.error = .full(reason: "test")
            let client = try await broker.reconnect("c")
            #expect(try await client.take(60) == self.texts(0..<60))
            storage.error = nil
            #expect(try await eventually { try await self.isEmpty(storage) })
        }
    }

    @Test("messages that are missing from storage do not block the rest of the queue")
    func missing() async throws {
        let storage = MemoryStorage()
        try await TestBroker.run(self.configuration(storage)) { broker async throws in
            try await self.fill(broker, 0..<200)
            let deliveries = try await storage.all(.deliveries)
            let messages = try await storage.all(.messages)
            try await storage.write(
                deliveries[100..<120].map { .delete($0.key) } + messages[150..<160].map { .delete($0.key) },
                isDurable: true
            )
            let client = try await broker.reconnect("c")
            #expect(
                try await client.take(170) == self.texts(0..<100) + self.texts(120..<150) + self.texts(160..<200)
            )
            try await self.publish(broker, 200..<201)
            #expect(try await client.take(1) == ["200"])
            #expect(try await eventually { try await broker.log(of: "c").waitingCount == 0 })
        }
    }
}

extension TestBroker {
    /// The outbound queue of a client's session.
    fileprivate func log(of id: String) async throws -> SessionQueue {
        for shard in self.broker.shards {
            let log = try await shard.eventLoop.submit { shard.value.sessions[ClientID(text: id)]?.state.queue }.get()
            if let log { return log }
        }
        throw TestClient.Failure.closed
    }
}

extension TestClient {
    /// Publishes numbers to `t`, alternating between QoS 1 and 2, and waits until all are acknowledged.
    fileprivate func publish(_ numbers: Range<Int>) async throws {
        var packets: [Packet] = []
        for number in numbers {
            let qos = number % 2 == 0 ? QoS.atLeastOnce : .exactlyOnce
            packets.append(.message("t", "\(number)", qos, id: self.nextPacketID()))
        }
        try await self.send(bytes: self.encode(packets))
        var missing = numbers.count
        while missing > 0 {
            guard case .ack(let ack)? = try await self.next() else { throw Failure.closed }
            if ack.kind == .pubRec {
                try await self.send(.ack(Ack(.pubRel, packetID: ack.packetID)))
            } else {
                missing -= 1
            }
        }
    }

    /// Receives `count` messages and completes their exchanges. Further messages are not acknowledged.
    ///
    /// - Parameter finishing: the number of exchanges to complete, if some began on an earlier connection.
    fileprivate func take(_ count: Int, finishing: Int? = nil) async throws -> [String] {
        var payloads: [String] = []
        var unfinished = finishing ?? count
        while payloads.count < count || unfinished > 0 {
            switch try await self.next() {
            case .publish(let message)? where payloads.count < count:
                payloads.append(message.text)
                if message.qos == .atLeastOnce { unfinished -= 1 }
                let kind: AckKind = message.qos == .exactlyOnce ? .pubRec : .pubAck
                try await self.send(.ack(Ack(kind, packetID: message.packetID)))
            case .publish?: continue
            case .ack(let ack)? where ack.kind == .pubRel:
                unfinished -= 1
                try await self.send(.ack(Ack(.pubComp, packetID: ack.packetID)))
            case let packet?: throw Failure.unexpected(packet)
            case nil: throw Failure.closed
            }
        }
        // PINGRESP shows that the broker has processed the last acknowledgement.
        try await self.send(.pingReq)
        while try await self.next() != .pingResp {}
        return payloads
    }
}
