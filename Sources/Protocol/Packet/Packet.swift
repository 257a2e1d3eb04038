public import NIOCore

/// Any control packet, in a form that is the same for all versions of MQTT.
public enum Packet: Hashable, Sendable {
    case connect(Connect)
    case connAck(ConnAck)
    case publish(Publish)
    case ack(Ack)
    case subscribe(Subscribe)
    case subAck(SubAck)
    case unsubscribe(Unsubscribe)
    case unsubAck(UnsubAck)
    case pingReq
    case pingResp
    case disconnect(Disconnect)
    case auth(Auth)

    package var type: PacketType {
        switch self {
        case .connect: .connect
        case .connAck: .connAck
        case .publish: .publish
        case .ack(let ack): ack.kind.type
        case .subscribe: .subscribe
        case .subAck: .subAck
        case .unsubscribe: .unsubscribe
        case .unsubAck: .unsubAck
        case .pingReq: .pingReq
        case .pingResp: .pingResp
        case .disconnect: .disconnect
        case .auth: .auth
        }
    }

    /// Removes the first packet from a buffer of received bytes and decodes it.
    ///
    /// The buffer is unchanged unless a packet is returned. After an error, close the connection: MQTT has no way to
    /// find the next packet.
    ///
    /// - Parameters:
    ///   - buffer: The bytes received so far, starting at a packet boundary.
    ///   - version: The protocol version of the connection. It is ignored for CONNECT, which states its own.
    ///   - sender: The side that sent the bytes. Packets and properties that only the other side may send are errors.
    ///   - maximumPacketSize: The size limit in bytes, including the fixed header. A larger packet is rejected as soon
    ///     as its fixed header has arrived.
    /// - Returns: The packet, or `nil` if more bytes are needed.
    /// - Throws: A ``ProtocolError`` if the packet is invalid or too large.
    public static func decode(
        from buffer: inout ByteBuffer,
        version: ProtocolVersion,
        sender: Sender,
        maximumPacketSize: Int
    ) throws(ProtocolError) -> Packet? {
        // The span borrows this copy, so that the reader index can move while the span is in scope.
        let received: ByteBuffer = buffer
        let bytes: RawSpan = received.readableBytesSpan
        guard let frame: Frame = try FrameScanner.next(in: bytes, from: 0, maximumPacketSize: maximumPacketSize) else {
            return nil
        }
        let packet: Packet = try PacketDecoder.decode(frame, in: bytes, version: version, from: sender)
        buffer.moveReaderIndex(forwardBy: frame.end)
        return packet
    }

    /// Appends the encoded packet to a buffer.
    ///
    /// For MQTT 3, properties are omitted, and reason codes are translated or omitted. The encoder does not check
    /// whether your side of the connection may send the packet.
    ///
    /// - Parameters:
    ///   - buffer: The buffer to append to. Its readable bytes are unchanged after an error.
    ///   - version: The protocol version of the connection. It is ignored for CONNECT, which states its own.
    ///   - maximumPacketSize: The receiver's size limit in bytes, including the fixed header. MQTT's own limit of about
    ///     256 MiB always applies.
    /// - Throws: A ``ProtocolError`` if the packet is invalid or too large, or would fill the buffer to nearly 4 GiB.
    public func encode(
        into buffer: inout ByteBuffer,
        version: ProtocolVersion,
        maximumPacketSize: Int = .max
    ) throws(ProtocolError) {
        let start = buffer.writerIndex
        var writer = PacketWriter(buffer, maximumSize: maximumPacketSize)
        buffer = ByteBuffer()
        defer { buffer = writer.buffer }
        do throws(ProtocolError) {
            try writer.requireRoom(for: 0)
            try self.encode(&writer, version)
            try writer.requireRoom(for: 0)
        } catch {
            writer.buffer.moveWriterIndex(to: start)
            throw error
        }
    }

    private func encode(_ writer: inout PacketWriter, _ version: ProtocolVersion) throws(ProtocolError) {
        if case .publish(let publish) = self {
            return try publish.encode(into: &writer, version)
        }
        writer.write(self.type.firstByte)
        let start = writer.beginLength()
        switch self {
        case .connect(let packet): try packet.encodeBody(into: &writer)
        case .connAck(let packet): try packet.encodeBody(into: &writer, version)
        case .publish, .pingReq, .pingResp: break
        case .ack(let packet): try packet.encodeBody(into: &writer, version)
        case .subscribe(let packet): try packet.encodeBody(into: &writer, version)
        case .subAck(let packet): try packet.encodeBody(into: &writer, version)
        case .unsubscribe(let packet): try packet.encodeBody(into: &writer, version)
        case .unsubAck(let packet): try packet.encodeBody(into: &writer, version)
        case .disconnect(let packet): try packet.encodeBody(into: &writer, version)
        case .auth(let packet): try packet.encodeBody(into: &writer, version)
        }
        try writer.endLength(start)
    }
}
