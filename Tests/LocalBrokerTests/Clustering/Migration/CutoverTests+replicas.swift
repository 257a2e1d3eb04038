import NIOCore
import Protocol
import TestSupport
import Testing

@testable import LocalBroker

/// Tests of migrations on a node that has a replica node.
extension CutoverTests {
    private func run(
        _ storage: MemoryStorage,
        _ replication: TestReplication,
        _ body: (TestBroker) async throws -> Void
    )
        async throws
    {
        let configuration = BrokerConfiguration.test {
            $0.storage = .custom(storage)
            $0.queueMemoryBytes = 1024
        }
        try await TestBroker.run(configuration) { broker async throws in
            defer { replication.release() }
            broker.broker.setStorageReplication(replication, epoch: 1)
            try await body(broker)
        }
    }

    @Test(
        "the source of a migration stores messages that arrive after the cutover marker, but does not transfer them",
        arguments: [false, true]
    )
    func storesBeside(stays: Bool) async throws {
        let storage = MemoryStorage()
        let storedCount = { try await storage.read(.deliveries, after: nil, limit: 1000).count }
        try await self.run(storage, TestReplication()) { broker in
            let peer = try await broker.attachPeer("b")
            let client = try await broker.connect("s", isPersistent: true)
            try await client.subscribe("t")
            try await client.disconnect()
            let publisher = try await broker.connect("p")
            // Publish enough messages that the last ones are only in storage.
            for number in 0..<100 { try await publisher.publish("t", "\(number)") }
            let outgoing = try #require(try await self.fence("s", at: broker))
            try await outgoing.run { $0.onMarker(from: nil) }
            for number in 101..<120 { try await publisher.publish("t", "\(number)") }
            _ = try await peer.publish("t", "100")
            #expect(try await eventually { try await storedCount() == 120 })
            #expect(self.payloads(try await outgoing.capture()) == (0...100).map(String.init))
            if stays {
                try await outgoing.run { $0.takeBack() }
                let (again, _) = try await broker.connected(.test("s", isPersistent: true))
                for number in 0..<120 { try await again.expectMessage("t", "\(number)") }
                try await again.expectNothing()
            } else {
                try await outgoing.run { $0.leave(keepsRoutes: false) }
            }
            #expect(try await eventually { try await storedCount() == 0 })
        }
    }

    @Test("after a client resumes its session, its QoS 2 message is not delivered until the session is replicated")
    func awaitsReplica() async throws {
        let replication = TestReplication()
        try await self.run(MemoryStorage(), replication) { broker in
            let subscriber = try await broker.connect("s")
            try await subscriber.subscribe("t", .atMostOnce)
            try await broker.connect("p", isPersistent: true).disconnect()
            replication.hold()
            let (publisher, response) = try await broker.connected(.test("p", isPersistent: true))
            #expect(response.sessionPresent)
            // The wait for the replica must not time out on a slow machine.
            _ = try await broker.connection(of: "p") { (connection: Connection) -> Void in
                guard let session = connection.session, session.occasional.replicaAwaitedUntil != .distantPast else {
                    return
                }
                session.occasional.replicaAwaitedUntil = session.occasional.replicaAwaitedUntil + .hours(1)
            }
            try await publisher.send(.message("t", "first"))
            try await publisher.send(.message("t", "second", .exactlyOnce, id: 1))
            try await subscriber.expectMessage("t", "first", .atMostOnce)
            try await subscriber.expectNothing()
            replication.release()
            try await subscriber.expectMessage("t", "second", .atMostOnce)
        }
    }
}
