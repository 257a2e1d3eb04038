import NIOCore
import Protocol
import Synchronization
import TestSupport
import Testing

@testable import LocalBroker

@Suite("$SYS of a running broker")
struct SystemTopicBrokerTests {
    /// Subscribes to a filter and collects the messages by topic, until the topic `last` arrives.
    private static func values(
        _ client: TestClient,
        _ filter: String,
        until last: String
    ) async throws -> [String: Publish] {
        try await client.subscribe(filter)
        var values: [String: Publish] = [:]
        while values[last] == nil {
            let message = try await client.nextMessage()
            values[message.topic] = message
        }
        return values
    }

    @Test("the first client to subscribe to $SYS receives its values as retained QoS 0 messages")
    func retained() async throws {
        try await TestBroker.run { broker in
            let client = try await broker.connect("a")
            let values = try await Self.values(client, "$SYS/#", until: "$SYS/broker/version")
            let version = try #require(values["$SYS/broker/version"])
            #expect(version.retain)
            #expect(version.qos == .atMostOnce)
            #expect(values["$SYS/broker/clients/connected"] != nil)
        }
    }

    @Test("a filter that begins with a wildcard does not match $SYS topics")
    func hidden() async throws {
        try await TestBroker.run(.test { $0.systemInterval = .seconds(1) }) { broker in
            let client = try await broker.connect("a")
            try await client.subscribe("#")
            try await client.subscribe("+/broker/#")
            let watcher = try await broker.connect("b")
            _ = try await Self.values(watcher, "$SYS/broker/uptime", until: "$SYS/broker/uptime")
            _ = try await watcher.nextMessage()
            try await client.expectNothing()
        }
    }

    @Test("$SYS values are updated at each interval and are not sent to peers")
    func updates() async throws {
        try await TestBroker.run(.test { $0.systemInterval = .seconds(1) }) { broker in
            let peer = try await broker.attachPeer("other")
            try await peer.subscribe("$SYS/#")
            let client = try await broker.connect("a")
            try await client.subscribe("$SYS/broker/clients/connected")
            var payloads: [String] = []
            while payloads.last != "1" {
                payloads.append(try await client.nextMessage().text)
            }
            #expect(payloads == ["0", "1"] || payloads == ["1"])
            #expect(try await peer.records().isEmpty)
            #expect(broker.broker.retained.count == 0)
        }
    }

    @Test("a peer cannot overwrite this node's $SYS values")
    func peer() async throws {
        try await TestBroker.run { broker in
            let peer = try await broker.attachPeer("other")
            #expect(try await peer.publish("$SYS/broker/version", "other", stamp: .max >> 1).count == 1)
            #expect(broker.broker.retained.count == 0)
            let client = try await broker.connect("a")
            let values = try await Self.values(client, "$SYS/broker/version", until: "$SYS/broker/version")
            #expect(values["$SYS/broker/version"]?.text == "dunlin version \(BrokerVersion.current)")
        }
    }

    @Test("with a $SYS interval of 0, the broker publishes no $SYS topics")
    func off() async throws {
        try await TestBroker.run(.test { $0.systemInterval = .zero }) { broker in
            let client = try await broker.connect("a")
            try await client.subscribe("$SYS/#")
            try await client.expectNothing()
        }
    }

    @Test("additional statistics registered for $SYS reach the first subscriber and are refreshed at each interval")
    func others() async throws {
        let inner = try await Broker.make(configuration: .test { $0.systemInterval = .seconds(1) })
        let calls = Atomic<Int>(0)
        inner.addSystemTopicValues { [("ring/asked", calls.add(1, ordering: .relaxed).newValue)] }
        try await inner.bindListeners()
        await inner.acceptClients()
        let broker = TestBroker(broker: inner, address: try #require(inner.addresses.first))
        let client = try await broker.connect("a")
        try await client.subscribe("$SYS/broker/ring/#")
        let first = try await client.nextMessage()
        #expect(first.topic == "$SYS/broker/ring/asked" && first.retain)
        let number = try #require(Int(first.text))
        #expect(try await client.nextMessage().text == "\(number + 1)")
        await inner.stop()
    }

    @Test("the broker status counts clients, subscriptions, queued and retained messages, packets and bytes")
    func status() async throws {
        try await TestBroker.run { broker in
            let before = try await broker.broker.status()
            let offline = try await broker.connect("away", isPersistent: true)
            try await offline.subscribe("q/#", .atLeastOnce)
            try await offline.subscribe("r")
            try await offline.abort()
            #expect(try await eventually { try await broker.broker.status().clientsDisconnected == 1 })
            let client = try await broker.connect("p")
            try await client.publish("q/1", "four", .atLeastOnce)
            try await client.publish("kept", "12345", .atLeastOnce, retain: true)
            let status = try await broker.broker.status()
            #expect(status.clientsConnected == 1)
            #expect(status.subscriptions == 2)
            #expect(status.queuedMessages == 1)
            #expect(status.queuedBytes >= 4)
            #expect(status.retainedMessages == 1)
            #expect(status.publishesReceived == before.publishesReceived + 2)
            #expect(status.payloadBytesReceived == 9)
            #expect(status.connectsReceived == 2)
            #expect(status.connectionsOpened == 2)
            // One client sent CONNECT and two SUBSCRIBE packets, and the other sent CONNECT and two PUBLISH packets.
            #expect(status.packetsReceived == 6)
            #expect(status.packetsSent == 6)
            try await client.subscribe("kept")
            try await client.expectMessage("kept", "12345", retain: true)
            #expect(try await broker.broker.status().payloadBytesSent == 5)
        }
    }

    @Test("the broker status counts every session, even if there are too many to scan in one batch")
    func manySessions() async throws {
        try await TestBroker.run(.test { $0.shards = 1 }) { broker in
            let shard = try #require(broker.broker.shards.first)
            let count = 2 * Shard.statusStep + 10
            try await shard.eventLoop.submit {
                for index in 0..<count {
                    let location = SessionShardMap.Location(shard: 0, token: UInt64(index))
                    let session = shard.value.sessions.create(
                        ClientID(text: "\(index)"),
                        location: location,
                        SessionLifecycle(.present)
                    )
                    let filter = Array("$share/g/\(index)".utf8)
                    _ = session.state.shares.assign(filter)
                    session.state.subscriptions[FilterKey(filter)] = HeldSubscription(
                        options: SubscriptionOptions(qos: 0),
                        identifier: 0
                    )
                }
            }.get()
            let status = try await broker.broker.status()
            #expect(status.clientsDisconnected == count)
            #expect(status.sharedSubscriptions == count)
            #expect(status.subscriptions == 0)
        }
    }

    @Test("a session whose client does not return in time is counted as expired")
    func expired() async throws {
        try await TestBroker.run { broker in
            let client = try await broker.connect("a") { $0.sessionExpiryInterval = 1 }
            try await client.abort()
            #expect(try await eventually { try await broker.broker.status().clientsExpired == 1 })
            #expect(try await broker.broker.status().clientsDisconnected == 0)
        }
    }
}
