import NIOCore
import Protocol
import TestSupport
import Testing

@testable import LocalBroker

@Suite("Clients that break rules or do not keep up")
struct HostileClientTests {
    /// An invalid packet from a connected client, and the reason code that an MQTT 5 client gets for it.
    struct Mistake: Sendable, CustomTestStringConvertible {
        var testDescription: String
        var bytes: [UInt8]
        var reason: ReasonCode
        var bytesV3: [UInt8]?
    }

    static let mistakes: [Mistake] = [
        Mistake(testDescription: "packet type 0", bytes: [0x00, 0x00], reason: .malformedPacket),
        Mistake(testDescription: "CONNACK", bytes: [0x20, 3, 0, 0, 0], reason: .protocolError),
        Mistake(testDescription: "SUBACK", bytes: [0x90, 4, 0, 1, 0, 0], reason: .protocolError),
        Mistake(testDescription: "PINGRESP", bytes: [0xD0, 0], reason: .protocolError),
        Mistake(testDescription: "AUTH", bytes: [0xF0, 2, 0x19, 0], reason: .protocolError),
        Mistake(testDescription: "PINGREQ with flags", bytes: [0xC1, 0], reason: .malformedPacket),
        Mistake(testDescription: "SUBSCRIBE without flags", bytes: [0x80, 0], reason: .malformedPacket),
        Mistake(testDescription: "QoS 3", bytes: [0x36, 0], reason: .malformedPacket),
        Mistake(testDescription: "DUP at QoS 0", bytes: [0x38, 4, 0, 1, 0x61, 0], reason: .malformedPacket),
        Mistake(testDescription: "wildcard in a topic", bytes: [0x30, 4, 0, 1, 0x23, 0], reason: .topicNameInvalid),
        Mistake(testDescription: "topic not UTF-8", bytes: [0x30, 4, 0, 1, 0xFF, 0], reason: .malformedPacket),
        Mistake(testDescription: "packet identifier 0", bytes: [0x32, 6, 0, 1, 0x61, 0, 0, 0], reason: .protocolError),
        Mistake(
            testDescription: "length of five bytes",
            bytes: [0x30, 0xFF, 0xFF, 0xFF, 0xFF, 1],
            reason: .malformedPacket
        ),
        Mistake(
            testDescription: "larger than the limit",
            bytes: [0x30, 0xFF, 0xFF, 0xFF, 0x7F],
            reason: .packetTooLarge
        ),
        Mistake(
            testDescription: "SUBSCRIBE to nothing",
            bytes: [0x82, 3, 0, 1, 0],
            reason: .protocolError,
            bytesV3: [0x82, 2, 0, 1]
        ),
        Mistake(
            testDescription: "filter not valid",
            bytes: [0x82, 8, 0, 1, 0, 0, 2, 0x23, 0x61, 0],
            reason: .topicFilterInvalid,
            bytesV3: [0x82, 7, 0, 1, 0, 2, 0x23, 0x61, 0]
        ),
    ]

    @Test(
        "an invalid packet closes the connection, with a reason code in MQTT 5",
        arguments: mistakes,
        [ProtocolVersion.v311, .v5]
    )
    func mistake(mistake: Mistake, version: ProtocolVersion) async throws {
        try await TestBroker.run { broker in
            let client = try await broker.connect("a", version)
            let bytes = version == .v5 ? mistake.bytes : mistake.bytesV3 ?? mistake.bytes
            // Earlier packets get their responses, and later packets are ignored.
            try await client.send(bytes: ByteBuffer(bytes: [0xC0, 0] + bytes + [0xC0, 0]))
            try await client.expect(.pingResp)
            try await client.expectClosed(mistake.reason)
            #expect(await broker.statistics.protocolErrors == 1)
            #expect(try await eventually { broker.sessionCount == 0 })
        }
    }

    @Test("an MQTT 5 client that exceeds the broker's receive maximum at QoS 2 is disconnected, but loses no message")
    func receiveMaximum() async throws {
        try await TestBroker.run(.test { $0.receiveMaximum = 2 }) { broker in
            let subscriber = try await broker.connect("s")
            try await subscriber.subscribe("t", .atMostOnce)
            var client = try await broker.connect("a", isPersistent: true)
            for id in 1...3 { try await client.send(.message("t", "\(id)", .exactlyOnce, id: UInt16(id))) }
            for id in 1...2 { try await client.expect(.ack(Ack(.pubRec, packetID: UInt16(id)))) }
            try await client.expectClosed(.receiveMaximumExceeded)
            client = try await broker.reconnect("a")
            for id in 1...3 { try await client.send(.message("t", "\(id)", .exactlyOnce, dup: true, id: UInt16(id))) }
            for id in 1...3 { try await client.expect(.ack(Ack(.pubRec, packetID: UInt16(id)))) }
            for id in 1...3 { try await subscriber.expectMessage("t", "\(id)", .atMostOnce) }
            try await subscriber.expectNothing()
            let old = try await broker.connect("old", .v311)
            for id in 1...5 { try await old.send(.message("u", "\(id)", .exactlyOnce, id: UInt16(id))) }
            for id in 1...5 { try await old.expect(.ack(Ack(.pubRec, packetID: UInt16(id)))) }
        }
    }

    @Test("an acknowledgement for an unknown packet identifier is ignored, except that PUBREC is answered with PUBREL")
    func strayAcknowledgements() async throws {
        try await TestBroker.run { broker in
            let client = try await broker.connect("a")
            try await client.send(
                .ack(Ack(.pubAck, packetID: 7)),
                .ack(Ack(.pubComp, packetID: 7)),
                .ack(Ack(.pubRec, packetID: 7, reason: .unspecifiedError))
            )
            try await client.expectNothing()
            try await client.send(.ack(Ack(.pubRec, packetID: 7)))
            try await client.expect(.ack(Ack(.pubRel, packetID: 7, reason: .packetIdentifierNotFound)))
        }
    }

    /// An acknowledgement that does not match the message's QoS, or is premature.
    struct WrongAcknowledgement: Sendable {
        var qos: QoS
        /// Whether a valid PUBREC is sent first.
        var isReceived = false
        var kind: AckKind
    }

    @Test(
        "an acknowledgement of the wrong type closes the connection, and delivery resumes when the client reconnects",
        arguments: [
            WrongAcknowledgement(qos: .atLeastOnce, kind: .pubRec),
            WrongAcknowledgement(qos: .atLeastOnce, kind: .pubComp),
            WrongAcknowledgement(qos: .exactlyOnce, kind: .pubAck),
            WrongAcknowledgement(qos: .exactlyOnce, kind: .pubComp),
            WrongAcknowledgement(qos: .exactlyOnce, isReceived: true, kind: .pubAck),
        ],
        [ProtocolVersion.v311, .v5]
    )
    func wrongAcknowledgement(acknowledgement: WrongAcknowledgement, version: ProtocolVersion) async throws {
        try await TestBroker.run { broker in
            var client = try await broker.connect("a", version, isPersistent: true)
            try await client.subscribe("t", .exactlyOnce)
            try await broker.connect("p").publish("t", "x", acknowledgement.qos)
            let id = try await client.expectMessage("t", "x", acknowledgement.qos, acknowledges: false)
            if acknowledgement.isReceived {
                try await client.send(.ack(Ack(.pubRec, packetID: id)))
                try await client.expect(.ack(Ack(.pubRel, packetID: id)))
            }
            try await client.send(.ack(Ack(acknowledgement.kind, packetID: id)))
            try await client.expectClosed(.protocolError)
            client = try await broker.reconnect("a", version)
            if acknowledgement.isReceived {
                try await client.expect(.ack(Ack(.pubRel, packetID: id)))
                try await client.send(.ack(Ack(.pubComp, packetID: id)))
            } else {
                #expect(try await client.expectMessage("t", "x", acknowledgement.qos, dup: true) == id)
            }
            try await client.expectNothing()
        }
    }

    @Test("repeated acknowledgements, and late ones from an earlier connection, are not errors")
    func honestAcknowledgements() async throws {
        try await TestBroker.run { broker in
            let client = try await broker.connect("a")
            try await client.subscribe("t", .exactlyOnce)
            let publisher = try await broker.connect("p")
            // The client acknowledges a message of its former session. Its PUBCOMP arrives after the identifier has
            // been reused.
            try await client.send(.ack(Ack(.pubRec, packetID: 1)))
            try await client.expect(.ack(Ack(.pubRel, packetID: 1, reason: .packetIdentifierNotFound)))
            try await publisher.publish("t", "first")
            let first = try await client.expectMessage("t", "first", acknowledges: false)
            #expect(first == 1)
            try await client.send(.ack(Ack(.pubComp, packetID: 1, reason: .packetIdentifierNotFound)))
            try await client.send(.ack(Ack(.pubAck, packetID: 1)), .ack(Ack(.pubAck, packetID: 1)))
            try await publisher.publish("t", "second", .exactlyOnce)
            let second = try await client.expectMessage("t", "second", .exactlyOnce, acknowledges: false)
            for _ in 0..<2 {
                try await client.send(.ack(Ack(.pubRec, packetID: second)))
                try await client.expect(.ack(Ack(.pubRel, packetID: second)))
            }
            try await client.send(.ack(Ack(.pubComp, packetID: second)), .ack(Ack(.pubComp, packetID: second)))
            try await client.expectNothing()
        }
    }

    @Test("a subscriber that stops reading loses the QoS 0 messages beyond its queue limit, and others lose none")
    func slowReader() async throws {
        try await TestBroker.run(.test { $0.maximumQueuedBytes = 256 * 1024 }) { broker in
            let slow = try await broker.connect("slow", receiveBuffer: 4096)
            try await slow.subscribe("t", .atMostOnce)
            try await slow.setReading(false)
            let good = try await broker.connect("good")
            try await good.subscribe("t", .atMostOnce)
            let publisher = try await broker.connect("p")
            let payload = String(repeating: "x", count: 16 * 1024)
            var sent = 0
            while await broker.statistics.droppedSlowConsumer < 20 {
                try #require(sent < 4000)
                try await publisher.send(.message("t", payload))
                sent += 1
                try await good.expectMessage("t", payload, .atMostOnce)
            }
            #expect(try await broker.largestBacklog() <= 256 * 1024)
            try await slow.setReading(true)
            try await slow.expectMessage("t", payload, .atMostOnce)
        }
    }

    @Test("a client that keeps sending PINGREQ without reading the responses is disconnected")
    func responsesNotRead() async throws {
        try await TestBroker.run(.test { $0.maximumQueuedBytes = 64 * 1024 }) { broker in
            let client = try await broker.connect("a", .v311, receiveBuffer: 4096)
            try await client.setReading(false)
            var many = ByteBuffer()
            for _ in 0..<32 * 1024 { many.writeInteger(0xC000, as: UInt16.self) }
            let pings = many
            // A write fails once the broker has closed the connection.
            let flood = Task {
                for _ in 0..<1000 { try await client.send(bytes: pings) }
            }
            #expect(try await eventually { broker.sessionCount == 0 })
            flood.cancel()
            try? await client.abort()
            _ = await flood.result
        }
    }

    @Test("a slow subscriber gets all of a burst of QoS 1 messages in order, and the publisher gets every PUBACK")
    func slowConsumer() async throws {
        try await TestBroker.run(.test { $0.maximumQueuedBytes = 64 * 1024 }) { broker in
            let client = try await broker.connect("a") { $0.receiveMaximum = 1 }
            try await client.subscribe("t")
            let publisher = try await broker.connect("p")
            let filler = String(repeating: "x", count: 1000)
            for index in 0..<30 {
                try await publisher.send(.message("t", "\(index) " + filler, .atLeastOnce, id: UInt16(index + 1)))
            }
            for index in 0..<30 { try await client.expectMessage("t", "\(index) " + filler) }
            for index in 0..<30 { try await publisher.expect(.ack(Ack(.pubAck, packetID: UInt16(index + 1)))) }
        }
    }
}

extension TestBroker {
    /// The largest number of bytes that the broker has buffered for any one client.
    func largestBacklog() async throws -> Int {
        var largest = 0
        for shard in self.broker.shards {
            let backlog = try await shard.eventLoop.submit {
                shard.value.connections.values.map(\.backlog).max() ?? 0
            }.get()
            largest = max(largest, backlog)
        }
        return largest
    }
}
