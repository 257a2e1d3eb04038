import DunlinClient
import Foundation
import LocalBroker
import Logging
import NIOCore
import Protocol
import TestSupport
import Testing

/// The folder `Released` holds a disk queue written by each release. `DUNLIN_RECORD_RELEASE=1` adds a queue written by
/// this build.
@Suite("Disk queues of released versions", .timeLimit(.minutes(5)))
struct ReleasedQueueTests {
    static let folder = URL(filePath: #filePath).deletingLastPathComponent().appending(path: "Released").path

    /// A message expiry interval of 126 years, in seconds, so that the samples do not expire.
    private static let lifetime: UInt32 = 4_000_000_000

    /// The messages that were sent with the packet identifiers 2 and 3, and never acknowledged.
    private static let inFlight = [
        Message("flight/1", "one", qos: .atLeastOnce), Message("flight/2", "two", qos: .exactlyOnce),
    ]

    /// The messages that were enqueued by a second process, which never connected.
    private static var queued: [Message] {
        var request = Message("queue/request", "{}", qos: .exactlyOnce, retain: true)
        request.properties.payloadFormatIndicator = 1
        request.properties.contentType = "application/json"
        request.properties.responseTopic = "reply"
        request.properties.correlationData = [0, 255]
        request.properties.userProperties = [UserProperty("unit", "C"), UserProperty("unit", "K")]
        var expiring = Message("queue/expiring", "until then", qos: .atLeastOnce)
        expiring.properties.messageExpiryInterval = Self.lifetime
        return [
            request, expiring, Message("queue/empty", "", qos: .exactlyOnce),
            Message("queue/binary", ByteBuffer(bytes: UInt8.min...UInt8.max), qos: .atLeastOnce),
        ]
    }

    @Test(
        "the client reads every message from a disk queue that an earlier release wrote",
        arguments: try TemporaryDirectory.names(Self.folder)
    )
    func released(version: String) async throws {
        try await TemporaryDirectory.with { directory in
            try FileManager.default.copyItem(atPath: "\(Self.folder)/\(version)", toPath: "\(directory)/queue")
            try await Self.readBack("\(directory)/queue")
        }
    }

    @Test(
        "the client reads every message back from a disk queue that the current build wrote",
        .enabled(if: TestEnvironment.isFull)
    )
    func current() async throws {
        try await TemporaryDirectory.with { directory in
            try await Self.write(directory)
            if TestEnvironment.text("DUNLIN_RECORD_RELEASE") != nil {
                try FileManager.default.copyItem(atPath: directory, toPath: "\(Self.folder)/\(BrokerVersion.current)")
            }
            try await Self.readBack(directory)
        }
    }

    private static func write(_ directory: String) async throws {
        let server = Self.server(sessionPresent: false, orders: [77])
        try await server.run { address in
            try await MQTTClient.withClient(Self.configuration(address, directory)) { client in
                for message in Self.inFlight { try await client.enqueue(message) }
                try await client.enqueue(Message("released", "three", qos: .exactlyOnce))
                try await client.publish(Message("acknowledged", "four", qos: .atLeastOnce))
                try await eventually("PUBREL is sent") { server.received.contains(.ack(Ack(.pubRel, packetID: 4))) }
                #expect(try await Self.processOrder(client) == "77")
            }
        }
        try await MQTTClient.withClient(Self.configuration("mqtt://127.0.0.1:1", directory)) { client in
            for message in Self.queued { try await client.enqueue(message) }
        }
    }

    private static func readBack(_ directory: String) async throws {
        let server = Self.server(sessionPresent: true, orders: [77, 78])
        let last = Message("acknowledged", "last", qos: .atLeastOnce)
        try await server.run { address in
            try await MQTTClient.withClient(Self.configuration(address, directory)) { client in
                try await client.publish(last)
                #expect(try await Self.processOrder(client) == "78", "order 77 was already processed")
            }
        }
        let publishes = server.received.compactMap { if case .publish(let publish) = $0 { publish } else { nil } }
        #expect(publishes.map(Self.original) == Self.inFlight + Self.queued + [last])
        #expect(publishes.filter(\.dup).map(\.packetID) == [2, 3])
        #expect(server.received.contains(.ack(Ack(.pubRel, packetID: 4))))
    }

    /// The message as it was enqueued, before part of its lifetime passed.
    private static func original(_ publish: Publish) -> Message {
        var message = Message(publish.topic, publish.payload, qos: publish.qos, retain: publish.retain)
        var properties = publish.properties
        if let remaining = properties.messageExpiryInterval, remaining > Self.lifetime / 2 {
            properties.messageExpiryInterval = Self.lifetime
        }
        message.properties = properties
        return message
    }

    private static func processOrder(_ client: MQTTClient) async throws -> String? {
        try await client.subscribe(to: "orders", options: .init(acknowledging: .manual, keepsSubscription: true)) {
            orders in
            for try await order in orders {
                #expect(await order.acknowledge())
                return order.text
            }
            return nil
        }
    }

    /// Responds only to two topics, and never completes a QoS 2 exchange in either direction.
    private static func server(sessionPresent: Bool, orders: [UInt16]) -> ScriptedServer {
        let orders: [Packet] = orders.map {
            .publish(Publish(topic: "orders", payload: ByteBuffer(string: "\($0)"), qos: .exactlyOnce, packetID: $0))
        }
        return ScriptedServer { packet in
            switch packet {
            case .connect:
                var properties = Properties()
                properties.subscriptionIdentifierAvailable = false
                return [.connAck(ConnAck(sessionPresent: sessionPresent, reason: .success, properties: properties))]
            case .publish(let publish) where ["acknowledged", "released"].contains(publish.topic):
                return [.ack(Ack(publish.qos == .exactlyOnce ? .pubRec : .pubAck, packetID: publish.packetID))]
            case .subscribe(let subscribe):
                return [.subAck(SubAck(packetID: subscribe.packetID, reasons: [.grantedQoS2]))] + orders
            default: return []
            }
        }
    }

    private static func configuration(_ server: ServerAddress, _ directory: String) -> MQTTClientConfiguration {
        var configuration = MQTTClientConfiguration(servers: [server], clientID: "press-4")
        configuration.session = .persistent(expiry: .seconds(86_400))
        configuration.queue.directory = directory
        configuration.learnsServers = false
        configuration.logger = Logger(label: "test") { _ in SwiftLogNoOpLogHandler() }
        return configuration
    }
}
