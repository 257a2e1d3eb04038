import NIOCore
import Protocol
import Support
import TestSupport
import Testing

@testable import DunlinStorage
@testable import LocalBroker

/// Tests when a broker with storage acknowledges messages, and what survives a restart.
@Suite("A broker with a storage")
struct BrokerStorageTests {
    private func configuration(_ storage: any Storage) -> BrokerConfiguration {
        .test {
            $0.storage = .custom(storage)
            $0.systemInterval = .zero
            $0.refusalDelay = .zero
        }
    }

    /// Returns the payload of a topic's retained message, or nil if it has none.
    private func retained(_ topic: String, _ broker: TestBroker) -> String? {
        let entry = Array(topic.utf8).withUnsafeBytes {
            broker.broker.retained.message(topic: $0, nowMilliseconds: BrokerShared.wallClock())
        }
        return entry?.withRecord { record in
            MessageRecord.read(record).map { String(decoding: $0.payload, as: UTF8.self) }
        }
    }

    // MARK: Restarts

    @Test("retained messages survive a restart", arguments: [ProtocolVersion.v311, .v5])
    func retained(version: ProtocolVersion) async throws {
        try await TemporaryDirectory.with { directory in
            let configuration = BrokerConfiguration.test { $0.storage = .directory(directory) }
            try await TestBroker.run(configuration) { broker async throws in
                let client = try await broker.connect("p", version)
                try await client.publish("kept", "old", retain: true)
                try await client.publish("kept", "new", .exactlyOnce, retain: true)
                try await client.publish("cleared", "x", retain: true)
                try await client.publish("cleared", "", retain: true)
                try await client.publish("not retained", "x")
                try await client.publish("unreliable", "y", .atMostOnce, retain: true)
            }
            try await TestBroker.run(configuration) { broker async throws in
                #expect(broker.broker.retained.count == 2)
                let client = try await broker.connect("s")
                try await client.subscribe("kept", .exactlyOnce)
                try await client.expectMessage("kept", "new", .exactlyOnce, retain: true)
                #expect(self.retained("unreliable", broker) == "y")
                // The tombstone prevents peers from restoring the cleared message.
                #expect(broker.broker.retained.tombstoneCount == 1)
            }
        }
    }

    @Test("storage that exists only for replication is omitted from the broker status and stores no retained messages")
    func forReplicas() async throws {
        let storage = MemoryStorage.forReplication()
        var configuration = self.configuration(storage)
        configuration.showsStorage = false
        try await TestBroker.run(configuration) { broker async throws in
            #expect(broker.broker.storageStatus == nil)
            let subscriber = try await broker.connect("s", isPersistent: true)
            try await subscriber.subscribe("t", .atLeastOnce)
            try await broker.connect("p").publish("t", "x", retain: true)
            #expect(self.retained("t", broker) == "x")
            #expect(try await storage.all(.sessions).count == 1)
            #expect(try await storage.all(.retained) == [])
        }
    }

    @Test("after a restart, a retained message keeps its properties, and an expired retained message stays gone")
    func properties() async throws {
        let storage = MemoryStorage()
        try await TestBroker.run(self.configuration(storage)) { broker async throws in
            let client = try await broker.connect("p")
            var properties = Properties()
            properties.contentType = "c"
            properties.messageExpiryInterval = 1000
            try await client.publish("long", "x", retain: true, properties: properties)
            properties.messageExpiryInterval = 1
            try await client.publish("short", "x", retain: true, properties: properties)
            #expect(try await eventually { self.retained("short", broker) == nil })
        }
        try await TestBroker.run(self.configuration(storage)) { broker async throws in
            #expect(self.retained("short", broker) == nil)
            let client = try await broker.connect("s")
            try await client.subscribe("long")
            let message = try await client.nextMessage()
            #expect(message.properties.contentType == "c")
            #expect(message.properties.messageExpiryInterval.map { 1...1000 ~= $0 } == true)
        }
    }

    @Test("a retained will that is published at shutdown survives the restart")
    func will() async throws {
        let storage = MemoryStorage()
        try await TestBroker.run(self.configuration(storage)) { broker async throws in
            let will = Will(topic: "w", payload: Array("gone".utf8), qos: .atLeastOnce, retain: true)
            _ = try await broker.connect("c", will: will)
        }
        try await TestBroker.run(self.configuration(storage)) { broker async throws in
            #expect(self.retained("w", broker) == "gone")
        }
    }

    @Test("a new retained message supersedes a stored entry whose timestamp is in the future")
    func clockAhead() async throws {
        let storage = MemoryStorage()
        let ahead = HybridTimestamp(milliseconds: BrokerShared.wallClock() + 1_000_000).rawValue
        try await storage.write([.put(.retained("t", "", stamp: ahead))], isDurable: true)
        try await TestBroker.run(self.configuration(storage)) { broker async throws in
            try await broker.connect("p").publish("t", "new", retain: true)
            #expect(self.retained("t", broker) == "new")
        }
        try await TestBroker.run(self.configuration(storage)) { broker async throws in
            #expect(self.retained("t", broker) == "new")
        }
    }

    @Test("expired and unreadable retained entries are deleted at startup")
    func forgotten() async throws {
        let storage = MemoryStorage()
        try await storage.write(
            [.put(.retained("over", "", stamp: 5)), .put(.retained("broken", "\u{7f}", stamp: 6))],
            isDurable: true
        )
        try await TestBroker.run(self.configuration(storage)) { broker async throws in
            #expect(broker.broker.retained.count == 0)
            #expect(try await eventually { try await storage.all(.retained).isEmpty })
        }
    }

    @Test("at each start the boot epoch exceeds the stored epoch, even if the stored epoch is ahead of the clock")
    func bootEpochs() async throws {
        let storage = MemoryStorage()
        let ahead = BrokerShared.wallClock() + 1_000_000
        try await storage.write(
            [.put(.setting(Stored.Setting(name: "incarnation", value: "\(ahead)")))],
            isDurable: true
        )
        for start in 1...2 {
            try await TestBroker.run(self.configuration(storage)) { broker async throws in
                #expect(broker.broker.identity.bootEpoch == ahead + UInt64(start))
            }
        }
    }

    @Test("at startup, the broker keeps the stored stream positions of only the 256 most recently started peers")
    func positions() async throws {
        let storage = MemoryStorage()
        let positions = (1...1500).map { PeerPosition(name: "n\($0)", epoch: UInt64($0), stream: 1, sequence: 2) }
        let name = Stored.Setting(name: "name", value: "kept")
        try await storage.write(
            positions.map { .put(.setting($0.setting)) } + [.put(.setting(name))],
            isDurable: true
        )
        try await TestBroker.run(self.configuration(storage)) { broker async throws in
            #expect(broker.broker.identity.name == "kept")
            #expect(broker.broker.peerPositions == positions.suffix(256).reversed())
            let settings = try await storage.read(.settings, after: nil, limit: 2000)
            // The other settings include the broker's name, boot epoch, clock and outages.
            #expect(settings.count == 256 + 5)
        }
    }

    @Test("known cluster members survive a restart")
    func members() async throws {
        let storage = MemoryStorage()
        let members = [
            KnownMember(name: "n2", host: "10.0.0.2", port: 7_946),
            KnownMember(name: "with spaces", host: "fd00::1", port: 7_950),
        ]
        try await TestBroker.run(self.configuration(storage)) { broker async throws in
            #expect(broker.broker.storedMembers.isEmpty)
            broker.broker.keep(members: members + [KnownMember(name: "two\nlines", host: "10.0.0.3", port: 1)])
        }
        for _ in 1...2 {
            try await TestBroker.run(self.configuration(storage)) { broker async throws in
                #expect(broker.broker.storedMembers == members)
                #expect(broker.broker.peerPositions.isEmpty)
            }
        }
        // Malformed lines are skipped.
        let broken = Stored.Setting(name: "members", value: "10.0.0.2\n10.0.0.2 x n2\n\n10.0.0.4 7946 n4")
        try await storage.write([.put(.setting(broken))], isDurable: true)
        try await TestBroker.run(self.configuration(storage)) { broker async throws in
            #expect(broker.broker.storedMembers == [KnownMember(name: "n4", host: "10.0.0.4", port: 7_946)])
        }
    }

    @Test("a broker does not start if its storage fails")
    func failing() async throws {
        let storage = FaultyStorage()
        storage.error = .failed(reason: "test")
        await #expect(throws: BrokerError.self) { try await Broker.start(configuration: self.configuration(storage)) }
    }

    @Test("a broker starts with full storage, and resumes writing when there is room")
    func fullAtStart() async throws {
        let storage = FaultyStorage()
        try await TestBroker.run(self.configuration(storage)) { broker async throws in
            try await broker.connect("p").publish("t", "old", retain: true)
        }
        storage.error = .full(reason: "test")
        try await TestBroker.run(self.configuration(storage)) { broker async throws in
            #expect(broker.broker.storage?.host.status.isFailing == true)
            #expect(self.retained("t", broker) == "old")
            let client = try await broker.connect("p")
            try await client.send(.message("t", "new", .atLeastOnce, retain: true, id: 1))
            guard case .ack(let response)? = try await client.next() else { throw TestClient.Failure.closed }
            #expect(response.reason == .quotaExceeded)
            storage.error = nil
            #expect(try await eventually { broker.broker.storage?.host.status.isFailing == false })
            let stored = try await storage.inner.all(.settings)
            let bootEpoch = Stored.Setting(name: "incarnation", value: "\(broker.broker.identity.bootEpoch)")
            #expect(stored.contains(.setting(bootEpoch)))
        }
    }

    @Test("boot epochs increase between starts even if they cannot be stored and the wall clock is wrong")
    func unstoredEpoch() {
        let first = ClockReading(boot: "b", uptime: .uptimeNanoseconds(0) + .seconds(10), wallMilliseconds: 5)
        let second = ClockReading(boot: "b", uptime: .uptimeNanoseconds(0) + .seconds(20), wallMilliseconds: 5)
        let numbers = [first, second].map { BrokerIdentity.bootEpoch(after: 1000, at: $0, isStored: false) }
        #expect(1001 < numbers[0] && numbers[0] < numbers[1])
        #expect(BrokerIdentity.bootEpoch(after: 1000, at: first) == 1001)
        #expect(BrokerIdentity.bootEpoch(after: .max, at: first, isStored: false) == .max)
        let right = ClockReading(boot: "b", uptime: .uptimeNanoseconds(0), wallMilliseconds: 5000)
        #expect(BrokerIdentity.bootEpoch(after: 1000, at: right) == 5000)
    }

    // MARK: Acknowledgements

    @Test("a retained message is acknowledged only after it is stored", arguments: [QoS.atLeastOnce, .exactlyOnce])
    func acknowledged(qos: QoS) async throws {
        let storage = FaultyStorage()
        try await TestBroker.run(self.configuration(storage)) { broker async throws in
            let client = try await broker.connect("p")
            storage.hold()
            try await client.send(.message("t", "x", qos, retain: true, id: 1))
            #expect(try await eventually { storage.heldCount == 1 })
            try await client.expectNothing()
            storage.release()
            try await client.expect(.ack(Ack(qos == .atLeastOnce ? .pubAck : .pubRec, packetID: 1)))
            #expect(try await storage.inner.all(.retained).count == 1)
        }
    }

    @Test("messages that need no storage do not wait for another client's write")
    func others() async throws {
        let storage = FaultyStorage()
        try await TestBroker.run(self.configuration(storage)) { broker async throws in
            let waiting = try await broker.connect("p")
            let client = try await broker.connect("q")
            storage.hold()
            try await waiting.send(.message("t", "x", .atLeastOnce, retain: true, id: 1))
            #expect(try await eventually { storage.heldCount == 1 })
            try await client.publish("t", "y")
            try await client.publish("t", "z", .exactlyOnce)
            storage.release()
            try await waiting.expect(.ack(Ack(.pubAck, packetID: 1)))
        }
    }

    @Test("acknowledgements keep the order of their messages even if an earlier one waits for storage")
    func order() async throws {
        let storage = FaultyStorage()
        try await TestBroker.run(self.configuration(storage)) { broker async throws in
            let client = try await broker.connect("p")
            storage.hold()
            try await client.send(
                .message("t", "x", .atLeastOnce, retain: true, id: 1),
                .message("t", "y", .atLeastOnce, id: 2),
                .message("$SYS/x", "y", .atLeastOnce, id: 3)
            )
            #expect(try await eventually { storage.heldCount == 1 })
            try await client.send(.message("t", "z", .atLeastOnce, retain: true, id: 4))
            try await client.expectNothing()
            storage.release()
            try await client.expect(.ack(Ack(.pubAck, packetID: 1)))
            try await client.expect(.ack(Ack(.pubAck, packetID: 2)))
            guard case .ack(let refused)? = try await client.next() else { throw TestClient.Failure.closed }
            #expect(refused.packetID == 3)
            #expect(refused.reason == .notAuthorized)
            try await client.expect(.ack(Ack(.pubAck, packetID: 4)))
        }
    }

    @Test(
        "when storage is full, an MQTT 5 publisher's retained message is refused with Quota exceeded (0x97)",
        arguments: [QoS.atLeastOnce, .exactlyOnce]
    )
    func refused(qos: QoS) async throws {
        let storage = FaultyStorage()
        try await TestBroker.run(self.configuration(storage)) { broker async throws in
            let client = try await broker.connect("p")
            storage.error = .full(reason: "test")
            try await client.send(.message("t", "x", qos, retain: true, id: 1))
            guard case .ack(let response)? = try await client.next() else { throw TestClient.Failure.closed }
            #expect(response.kind == (qos == .atLeastOnce ? .pubAck : .pubRec))
            #expect(response.reason == .quotaExceeded)
            // Messages that need no storage are still accepted.
            try await client.publish("t", "y")
            storage.error = nil
            try await client.publish("t", "z", qos, retain: true)
            #expect(try await storage.inner.all(.retained).count == 1)
        }
    }

    @Test(
        "an MQTT 3 publisher's retransmission is acknowledged once a failing storage recovers",
        arguments: [QoS.atLeastOnce, .exactlyOnce]
    )
    func sentAgain(qos: QoS) async throws {
        let storage = FaultyStorage()
        try await TestBroker.run(self.configuration(storage)) { broker async throws in
            let kind: AckKind = qos == .atLeastOnce ? .pubAck : .pubRec
            let client = try await broker.connect("p", .v311, isPersistent: true)
            storage.error = .failed(reason: "test")
            try await client.send(.message("t", "x", qos, retain: true, id: 1))
            #expect(try await eventually { storage.attempts > 1 })
            try await client.expectNothing()
            let again = try await broker.reconnect("p", .v311)
            try await again.send(.message("t", "x", qos, retain: true, dup: true, id: 1))
            try await again.expectNothing()
            storage.error = nil
            try await again.expect(.ack(Ack(kind, packetID: 1)))
            #expect(try await storage.inner.all(.retained).count == 1)
        }
    }
}
