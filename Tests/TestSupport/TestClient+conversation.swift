// The Testing module is unavailable with a static standard library, and such builds do not need this file.
#if canImport(Testing)
import NIOCore
package import Protocol
package import Testing

// The packet exchanges that tests use most.

extension TestClient {
    /// Subscribes, and returns the reason codes of the SUBACK.
    @discardableResult
    package func subscribe(_ subscriptions: Subscription...) async throws -> [ReasonCode] {
        let id = self.nextPacketID()
        try await self.send(.subscribe(Subscribe(packetID: id, subscriptions: subscriptions)))
        guard case .subAck(let response) = try await self.next(), response.packetID == id else { throw Failure.closed }
        return response.reasons
    }

    @discardableResult
    package func subscribe(_ filter: String, _ qos: QoS = .atLeastOnce) async throws -> [ReasonCode] {
        try await self.subscribe(Subscription(filter: filter, maximumQoS: qos))
    }

    /// Publishes and waits until the broker has processed the message.
    package func publish(
        _ topic: String,
        _ payload: String,
        _ qos: QoS = .atLeastOnce,
        retain: Bool = false,
        properties: Properties = Properties()
    ) async throws {
        let id = qos == .atMostOnce ? 0 : self.nextPacketID()
        try await self.send(.message(topic, payload, qos, retain: retain, id: id, properties: properties))
        switch qos {
        case .atMostOnce: try await self.expectNothing()
        case .atLeastOnce: try await self.expect(.ack(Ack(.pubAck, packetID: id)))
        case .exactlyOnce:
            try await self.expect(.ack(Ack(.pubRec, packetID: id)))
            try await self.send(.ack(Ack(.pubRel, packetID: id)))
            try await self.expect(.ack(Ack(.pubComp, packetID: id)))
        }
    }

    package func nextMessage() async throws -> Publish {
        switch try await self.next() {
        case .publish(let publish)?: return publish
        case let packet?: throw Failure.unexpected(packet)
        case nil: throw Failure.closed
        }
    }

    /// Expects this message as the next packet, and acknowledges it unless `acknowledges` is false.
    @discardableResult
    package func expectMessage(
        _ topic: String,
        _ payload: String,
        _ qos: QoS = .atLeastOnce,
        retain: Bool = false,
        dup: Bool = false,
        acknowledges: Bool = true,
        sourceLocation: SourceLocation = #_sourceLocation
    ) async throws -> UInt16 {
        let message = try await self.nextMessage()
        #expect(message.topic == topic, sourceLocation: sourceLocation)
        #expect(message.text == payload, sourceLocation: sourceLocation)
        #expect(message.qos == qos, sourceLocation: sourceLocation)
        #expect(message.retain == retain, sourceLocation: sourceLocation)
        #expect(message.dup == dup, sourceLocation: sourceLocation)
        guard acknowledges else { return message.packetID }
        switch qos {
        case .atMostOnce: break
        case .atLeastOnce: try await self.send(.ack(Ack(.pubAck, packetID: message.packetID)))
        case .exactlyOnce:
            try await self.send(.ack(Ack(.pubRec, packetID: message.packetID)))
            try await self.expect(.ack(Ack(.pubRel, packetID: message.packetID)), sourceLocation: sourceLocation)
            try await self.send(.ack(Ack(.pubComp, packetID: message.packetID)))
        }
        return message.packetID
    }

    /// Sends DISCONNECT and waits until the broker closes the connection, which shows that it has processed the packet.
    package func disconnect(_ reason: ReasonCode = .normalDisconnection, expiry: UInt32? = nil) async throws {
        var disconnect = Disconnect(reason: reason)
        disconnect.properties.sessionExpiryInterval = expiry
        try await self.send(.disconnect(disconnect))
        try await self.expectClosed()
    }
}

extension Publish {
    package var text: String { String(buffer: self.payload) }
}

extension Packet {
    package static func message(
        _ topic: String,
        _ payload: String,
        _ qos: QoS = .atMostOnce,
        retain: Bool = false,
        dup: Bool = false,
        id: UInt16 = 0,
        properties: Properties = Properties()
    ) -> Packet {
        .publish(
            Publish(
                topic: topic,
                payload: ByteBuffer(string: payload),
                qos: qos,
                retain: retain,
                dup: dup,
                packetID: id,
                properties: properties
            )
        )
    }
}
#endif
