package import LocalBroker
package import NIOCore
import Protocol

/// Retained messages and sessions that a command uploads to a node.
///
/// They are encoded as MQTT 5 packets, so that the node validates them as it does a client's. Each packet is preceded
/// by a `Kind` and a big-endian `u64`. Subscriptions, deliveries and receipts belong to the session before them.
package struct ImportBatch: Equatable, Sendable {
    private enum Kind: UInt8 {
        /// PUBLISH; the number is the time of publication.
        case retained
        /// CONNECT; the number is the remaining lifetime.
        case session
        /// SUBSCRIBE.
        case subscription
        /// PUBLISH; the number is the state.
        case delivery
        /// PUBREC.
        case receipt
        /// PUBLISH in a bridge's backlog; the number is the message's ID at the broker from which it is imported.
        case backlog
    }

    package var retained: [RetainedItem] = []
    package var sessions: [ImportedSession] = []

    package static func append(_ item: RetainedItem, to buffer: inout ByteBuffer) throws {
        try Self.append(.retained, item.time, .publish(Self.publish(item.message, packetID: 1)), to: &buffer)
    }

    package static func append(_ session: ImportedSession, to buffer: inout ByteBuffer) throws {
        var connect = Connect(version: .v5, clientIdentifier: session.clientID, userName: session.userName)
        connect.properties.sessionExpiryInterval = session.expirySeconds
        try Self.append(.session, UInt64(session.remainingSeconds), .connect(connect), to: &buffer)
        for request in session.subscriptions { try Self.append(.subscription, 0, .subscribe(request), to: &buffer) }
        for packetID in session.receivedPacketIDs {
            try Self.append(.receipt, 0, .ack(Ack(.pubRec, packetID: packetID)), to: &buffer)
        }
        for delivery in session.deliveries { try Self.append(delivery, to: &buffer) }
    }

    /// Adds a message to the last session.
    package static func append(_ delivery: ImportedSession.Delivery, to buffer: inout ByteBuffer) throws {
        var packet: Publish = Self.publish(
            delivery.message,
            packetID: delivery.state == .queued ? 1 : delivery.packetID
        )
        if let id: UInt64 = delivery.sourceID { return try Self.append(.backlog, id, .publish(packet), to: &buffer) }
        if delivery.subscriptionIdentifier != 0 {
            packet.properties.subscriptionIdentifiers = [delivery.subscriptionIdentifier]
        }
        try Self.append(.delivery, UInt64(delivery.state.rawValue), .publish(packet), to: &buffer)
    }

    private static func publish(_ message: Message, packetID: UInt16) -> Publish {
        Publish(
            topic: message.topic,
            payload: message.payload,
            qos: message.qos,
            retain: message.retain,
            packetID: message.qos == .atMostOnce ? 0 : packetID,
            properties: message.properties
        )
    }

    private static func append(_ kind: Kind, _ number: UInt64, _ packet: Packet, to buffer: inout ByteBuffer) throws {
        buffer.writeInteger(kind.rawValue)
        buffer.writeInteger(number)
        try packet.encode(into: &buffer, version: .v5)
    }

    package init(decoding buffer: ByteBuffer) throws {
        let malformed = ControlFailure("the import data is malformed; use the same binary as the node")
        let bytes: RawSpan = buffer.readableBytesSpan
        var offset: Int = 0
        while offset < bytes.byteCount {
            guard let kind: Kind = buffer.getInteger(at: buffer.readerIndex + offset).flatMap(Kind.init(rawValue:)),
                let number: UInt64 = buffer.getInteger(at: buffer.readerIndex + offset + 1),
                let frame: Frame = try FrameScanner.next(in: bytes, from: offset + 9, maximumPacketSize: .max)
            else { throw malformed }
            offset = frame.end
            let packet: Packet = try PacketDecoder.decode(
                frame,
                in: bytes,
                version: .v5,
                from: kind == .delivery ? .server : .client
            )
            guard self.add(kind, number, packet) else { throw malformed }
        }
    }

    private mutating func add(_ kind: Kind, _ number: UInt64, _ packet: Packet) -> Bool {
        let last: Int = self.sessions.count - 1
        switch (kind, packet) {
        case (.retained, .publish(let publish)) where publish.payload.readableBytes > 0:
            self.retained.append(RetainedItem(message: Self.message(publish), time: number))
        case (.session, .connect(let connect)):
            self.sessions.append(
                ImportedSession(
                    clientID: connect.clientIdentifier,
                    userName: connect.userName,
                    expirySeconds: connect.properties.sessionExpiryInterval ?? 0,
                    remainingSeconds: UInt32(clamping: number)
                )
            )
        case (.subscription, .subscribe(let request)) where last >= 0: self.sessions[last].subscriptions.append(request)
        case (.receipt, .ack(let ack)) where last >= 0: self.sessions[last].receivedPacketIDs.append(ack.packetID)
        case (.delivery, .publish(let publish)) where last >= 0:
            guard let state = ImportedSession.Delivery.State(rawValue: UInt8(clamping: number)) else { return false }
            self.sessions[last].deliveries.append(
                ImportedSession.Delivery(
                    Self.message(publish),
                    state: state,
                    packetID: state == .queued ? 0 : publish.packetID,
                    subscriptionIdentifier: publish.properties.subscriptionIdentifiers.first ?? 0
                )
            )
        case (.backlog, .publish(let publish)) where last >= 0:
            var delivery = ImportedSession.Delivery(Self.message(publish))
            delivery.sourceID = number
            self.sessions[last].deliveries.append(delivery)
        default: return false
        }
        return true
    }

    private static func message(_ publish: Publish) -> Message {
        var message = Message(publish.topic, publish.payload, qos: publish.qos, retain: publish.retain)
        var properties: Properties = publish.properties
        properties.subscriptionIdentifiers = []
        if !properties.isEmpty { message.properties = properties }
        return message
    }
}
