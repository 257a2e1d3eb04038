import NIOCore
import NIOEmbedded
import Protocol
import Synchronization
import TestSupport
import Testing

@testable import LocalBroker

/// Watches a payload without keeping it alive.
private final class Watch: Sendable {
    private let table = Mutex(WeakTable<Int, SharedPayload, Void>())

    init(_ payload: SharedPayload) { self.table.withLock { $0.insert(payload, (), for: 0) } }

    var isAlive: Bool { self.table.withLock { $0[0] != nil } }
}

private func makePayload(_ text: String) -> SharedPayload {
    SharedPayload(last: text.utf8.count, of: Array(text.utf8))
}

private func image(_ seed: UInt64, size: Int = 40_000) -> String {
    var random = SplitMix64(seed: seed)
    return String(decoding: (0..<size).map { _ in UInt8.random(in: 0x21...0x7e, using: &random) }, as: UTF8.self)
}

@Suite("Shared payloads")
struct SharedPayloadTests {
    private static func append(_ text: String, isShared: Bool, number: UInt64, to queue: inout SessionQueue) -> Watch? {
        withMessage(payload: text) { message in
            var message = message
            let payload = isShared ? SharedPayload(copying: message) : nil
            defer { withExtendedLifetime(payload) {} }
            if let payload { message.setBody(payload) }
            queue.append(message, SendOptions(qos: .atLeastOnce), storedAs: number)
            return payload.map(Watch.init)
        }
    }

    private static func contents(of queue: SessionQueue) -> [[UInt8]] {
        var records: [[UInt8]] = []
        queue.forEachUnfinished { _, record in records.append(record.bytes) }
        return records
    }

    @Test("a queue with shared payloads behaves like one with copies, and frees each payload", arguments: 1...20)
    func queue(seed: UInt64) {
        var random = SplitMix64(seed: seed)
        var (shared, copied) = (SessionQueue(), SessionQueue())
        var watches: [Watch] = []
        var unacknowledged: [UInt16] = []
        func onBoth(_ body: (inout SessionQueue) -> Void) {
            body(&shared)
            body(&copied)
        }
        for number in 1...UInt64(300) {
            switch Int.random(in: 0..<12, using: &random) {
            case 0..<5:
                let text = "\(number)" + String(repeating: "x", count: .random(in: 0..<3000, using: &random))
                let isShared = Bool.random(using: &random)
                if let watch = Self.append(text, isShared: isShared, number: number, to: &shared) {
                    watches.append(watch)
                }
                _ = Self.append(text, isShared: false, number: number, to: &copied)
            case 5, 6:
                guard shared.canSend(window: 10) else { continue }
                unacknowledged.append(shared.entry(shared.inFlight + shared.dropped).packetID)
                onBoth { $0.sendNext { _, _ in true } }
            case 7, 8:
                guard let index = unacknowledged.indices.randomElement(using: &random) else { continue }
                let packetID = unacknowledged.remove(at: index)
                onBoth { _ = $0.onAck(packetID) }
            case 9: onBoth { _ = $0.dropOldestWaiting() }
            case 10:
                guard let key = shared.storedMessages.randomElement(using: &random) else { continue }
                onBoth {
                    var keys: Set = [key]
                    $0.remove(&keys)
                }
            default:
                let memory = Int.random(in: 0..<20_000, using: &random)
                onBoth {
                    $0.moveToTail(memory: memory)
                    $0.tail = SessionQueue.Tail()
                }
            }
            #expect(Self.contents(of: shared) == Self.contents(of: copied))
            #expect(shared.byteCount == copied.byteCount && shared.waitingMemory == copied.waitingMemory)
        }
        var keys = Set(shared.storedMessages)
        shared.remove(&keys)
        #expect(shared.isEmpty && !watches.isEmpty)
        #expect(!watches.contains { $0.isAlive })
    }

    @Test(
        "large properties are shared too, unless they were changed for a receiver",
        arguments: [0, 10, 5000],
        [0, 5000]
    )
    func properties(propertiesCount: Int, payloadCount: Int) throws {
        let properties = Array(image(6, size: propertiesCount).utf8)
        for replacement in [nil, [], [1, 2, 3]] as [[UInt8]?] {
            try withMessage(payload: image(7, size: payloadCount), properties: properties, expiry: 9) { original in
                try (replacement ?? []).withUnsafeBytes { changed in
                    var (copied, shared) = (original, original)
                    let payload = shared.sharePayload(among: 1)
                    defer { withExtendedLifetime(payload) {} }
                    if replacement != nil { (copied.properties, shared.properties) = (changed, changed) }
                    var (expected, queue) = (ByteBuffer(), SessionQueue())
                    MessageRecord.append(copied, qos: .atLeastOnce, to: &expected)
                    queue.append(shared, SendOptions(qos: .atLeastOnce))
                    #expect(queue.records.inlineCount < 100 && queue.byteCount == expected.readableBytes)
                    let migrated = try #require(SessionImage.decodeMessages(SessionImage.encode(messages: queue)))
                    #expect(migrated.records.inlineCount < 100 && migrated.earliestExpiry == 9)
                    #expect(Self.contents(of: migrated) == [Array(expected.readableBytesView)])
                    migrated.forEachWaiting { _, record in
                        Self.expectPackets(of: MessageRecord.read(record), like: copied)
                    }
                    Self.expectPackets(of: shared, like: copied)
                }
            }
        }
    }

    private static func expectPackets(of message: MessageView?, like expected: MessageView) {
        for version in [ProtocolVersion.v311, .v5] {
            let header = PublishHeader(version: version, qos: .atLeastOnce, packetID: 1, subscriptionIdentifier: 7)
            var (buffer, sent, wanted) = (SendBuffer(), ByteBuffer(), ByteBuffer())
            header.encode(expected, into: &wanted)
            if let message, !buffer.appendShared(message, header) { header.encode(message, into: &sent) }
            if let parts = buffer.parts { sent = parts.takePiece(bytesMax: .max) }
            #expect(sent == wanted)
        }
    }

    @Test("equal payloads are shared while they are in use, and only then")
    func equal() {
        var bytes = Array(image(1).utf8)
        var first: SharedPayload? = bytes.withUnsafeBytes(SharedPayload.equal)
        let watch = first.map(Watch.init)
        #expect(bytes.withUnsafeBytes(SharedPayload.equal) === first)
        bytes[20_000] ^= 1
        #expect(bytes.withUnsafeBytes(SharedPayload.equal) !== first)
        first = nil
        #expect(watch?.isAlive == false)
    }

    @Test("a page that borrows a payload is small, and is rejected once its source has let the payload go")
    func loans() throws {
        var queue = SessionQueue()
        let watch = Self.append(image(4, size: PayloadLoans.bytesMin), isShared: true, number: 1, to: &queue)
        _ = Self.append(image(5), isShared: true, number: 2, to: &queue)
        var loans = PayloadLoans()
        let pages = (0..<2).map { _ in SessionImage.encode(messages: queue) { loans.lend($0) } }
        let expected = Self.contents(of: queue)
        queue = SessionQueue()
        #expect(pages[0].readableBytes < 41_000)
        #expect(SessionImage.decodeMessages(pages[0]).map(Self.contents) == expected)
        withExtendedLifetime(loans) {}
        loans = PayloadLoans()
        #expect(watch?.isAlive == false && SessionImage.decodeMessages(pages[1]) == nil)
    }

    @Test("a socket's grant passes to another connection only when that socket has drained")
    func grants() {
        var grants = SocketGrants()
        let holders = (1...UInt64(100)).filter { grants.request(for: $0) { _ in false } }
        #expect(holders == Array(1...8))
        #expect(holders.filter { _ in grants.request(for: 100) { $0 == 3 } }.count > 0)
        #expect((1...UInt64(100)).filter { grants.request(for: $0) { _ in false } } == [1, 2, 4, 5, 6, 7, 8, 100])
    }

    @Test("a weak table removes the entries of freed objects")
    func sweeping() {
        var table = WeakTable<Int, SharedPayload, Void>()
        let kept = makePayload("kept")
        table.insert(kept, (), for: 0)
        for key in 1...10_000 { table.insert(makePayload("freed"), (), for: key) }
        #expect(table.count < 100 && table[0]?.object === kept && table[10_000] == nil)
    }

    @Test("a send buffer yields its packets in order, and sheds only whole QoS 0 messages", arguments: 1...20)
    func sendBuffer(seed: UInt64) throws {
        var random = SplitMix64(seed: seed)
        var buffer = SendBuffer()
        buffer.isChannelWritable = false
        var (expected, output, dropped) = ([(bytes: ByteBuffer, qos: QoS)](), ByteBuffer(), 0)
        var watches: [Watch] = []
        func drain(_ count: Int) {
            guard let parts = buffer.parts else { return }
            if count % 2 == 0 {
                output.writeImmutableBuffer(parts.takePiece(bytesMax: count))
            } else {
                parts.removeFirst(parts.withFirst(count) { $0.reduce(0) { $0 + output.writeBytes($1) } })
            }
            buffer.releaseEmptyParts()
        }
        for number in 1...200 {
            let text = "\(number)" + String(repeating: "x", count: .random(in: 0..<500, using: &random))
            let qos: QoS = Bool.random(using: &random) ? .atMostOnce : .atLeastOnce
            let header = PublishHeader(version: .v5, qos: qos, packetID: 1)
            let topic = "t" + String(repeating: "/a", count: .random(in: 0..<300, using: &random))
            let properties: [UInt8] = number % 2 == 0 ? [] : [0x01, 0x01]
            withMessage(topic: topic, payload: text, properties: properties) { message in
                var packet = ByteBuffer()
                header.encode(message, into: &packet)
                expected.append((packet, qos))
                guard number % 3 == 0 || number == 200 else {
                    return buffer.append(from: BufferPool(eventLoop: EmbeddedEventLoop())) {
                        $0.writeImmutableBuffer(packet)
                    }
                }
                let payload = number % 9 == 0 ? makePayload(text) : SharedPayload(copying: message)
                defer { withExtendedLifetime(payload) {} }
                watches.append(Watch(payload))
                var message = message
                if number % 9 == 0 { message.setPayload(payload) } else { message.setBody(payload) }
                #expect(buffer.appendShared(message, header) == true)
            }
            drain(.random(in: 1..<300, using: &random))
            if number % 40 == 0 { dropped += buffer.shed(keepBytes: buffer.count / 4 * 3, version: .v5) }
        }
        let total = output.readableBytes + buffer.count
        while buffer.parts != nil { drain(1001) }
        output.writeImmutableBuffer(buffer.take())
        #expect(output.readableBytes == total && dropped > 0)
        for (packet, qos) in expected {
            if output.getSlice(at: output.readerIndex, length: packet.readableBytes) == packet {
                output.moveReaderIndex(forwardBy: packet.readableBytes)
            } else {
                try #require(qos == .atMostOnce)
                dropped -= 1
            }
        }
        #expect(output.readableBytes == 0 && dropped == 0)
        #expect(!watches.contains { $0.isAlive })
    }

    /// The distinct payloads in the queues of a broker with one shard.
    private static func queuedPayloads(_ test: TestBroker) async throws -> [Watch] {
        let shard = try #require(test.broker.shards.first)
        return try await shard.eventLoop.submit {
            var payloads: [UnsafeRawPointer?: Watch] = [:]
            for session in shard.value.sessions.values {
                session.state.queue.forEachUnfinished { _, record in
                    if let payload = record.payload { payloads[payload.bytes.baseAddress] = Watch(payload) }
                }
            }
            return Array(payloads.values)
        }.get()
    }

    enum Source: CaseIterable { case live, stored, retained }

    @Test(
        "a large message is held and stored once, and freed after its last acknowledgement",
        arguments: Source.allCases
    )
    func rollout(source: Source) async throws {
        let storage = MemoryStorage()
        let configuration = BrokerConfiguration.test {
            $0.shards = 1
            $0.storage = .custom(storage)
            $0.queueMemoryBytes = 1024
        }
        let (text, names) = (image(2), (0...Delivery.receiversAtOnceMin).map { "device\($0)" })
        try await TestBroker.run(configuration) { test in
            let publisher = try await test.connect("updater")
            if source == .retained { try await publisher.publish("firmware", text, retain: true) }
            var clients: [TestClient] = []
            for name in names {
                let client = try await test.connect(name, isPersistent: true)
                try await client.subscribe("firmware")
                if source == .stored { try await client.disconnect() } else { clients.append(client) }
            }
            if source != .retained { try await publisher.publish("firmware", text) }
            if source == .stored {
                #expect(try await Self.queuedPayloads(test).isEmpty)
                for name in names { clients.append(try await test.reconnect(name)) }
            }
            var messages: [Publish] = []
            for client in clients { messages.append(try await client.nextMessage()) }
            #expect(messages.allSatisfy { String(buffer: $0.payload) == text })
            let watches = try await Self.queuedPayloads(test)
            #expect(watches.count == 1)
            // A retained message is stored again whenever `RecentRecords` has expired, which takes real time.
            if source != .retained { #expect(try await storage.read(.messages, after: nil, limit: 10).count == 1) }
            for (client, message) in zip(clients, messages) {
                try await client.send(.ack(Ack(.pubAck, packetID: message.packetID)))
            }
            try await eventually("the payload is freed") { !watches.contains { $0.isAlive } }
            try await eventually("the message is deleted") {
                try await storage.read(.messages, after: nil, limit: 1).isEmpty
            }
        }
    }

    @Test("deliveries share a stored record unless their queue is past it or their head differs")
    func recentRecords() {
        let records = RecentRecords()
        let (first, second) = (makePayload(image(3, size: 600_000)), makePayload(image(3, size: 600_000)))
        var last: UInt64 = 10
        func number(_ head: [UInt8], _ payload: SharedPayload, behind: UInt64) -> UInt64 {
            head.withUnsafeBytes {
                records.number(RecordView($0, payload: payload), behind: behind) {
                    last += 1
                    return last
                }
            }
        }
        #expect(number([1], first, behind: 0) == 11 && number([1], first, behind: 10) == 11)
        #expect(!records.isAhead && records.latest?.record == [1] + first.bytes)
        #expect(number([1], first, behind: 11) == 12 && records.isAhead)
        #expect(number([2], first, behind: 0) == 13 && number([1], second, behind: 0) == 14)
        #expect(number([1], first, behind: 0) == 12)
        var resumed: [UInt64] = []
        #expect([7, 3, 7].map { id in records.wait(id) { resumed.append(id) } } == [true, false, false])
        records.onWritten()
        #expect(resumed == [3, 7] && !records.isAhead)
    }
}
