import Protocol

/// The beginning of a PUBLISH packet, which is enough to acknowledge a packet that is too large or has invalid
/// properties.
struct PublishPrefix {
    let qos: QoS
    let packetID: UInt16
    let topic: Range<Int>
    /// The size of the whole packet.
    let size: Int

    /// Returns nil if more bytes are needed. `FrameScanner` must have found a complete fixed header at `start`.
    static func read(_ bytes: RawSpan, at start: Int) throws(ProtocolError) -> PublishPrefix? {
        var body: Int = start + 1
        var length: Int = 0
        for shift in stride(from: 0, through: 21, by: 7) {
            let byte: UInt8 = bytes.checkedByte(at: body)
            body += 1
            length |= Int(byte & 0x7F) << shift
            if byte < 0x80 { break }
        }
        let first: UInt8 = bytes.checkedByte(at: start)
        guard first >> 4 == PacketType.publish.rawValue else { throw Self.malformed("packet too large") }
        guard let qos = QoS(rawValue: (first >> 1) & 0b11) else { throw Self.malformed("QoS 3") }
        guard length >= 2 else { throw Self.malformed("truncated PUBLISH") }
        guard body + 2 <= bytes.byteCount else { return nil }
        let topic: Range<Int> = (body + 2)..<(body + 2 + Int(bytes.checkedUInt16(at: body)))
        let end: Int = topic.upperBound + (qos == .atMostOnce ? 0 : 2)
        guard end <= body + length else { throw Self.malformed("truncated PUBLISH") }
        guard end <= bytes.byteCount else { return nil }
        try TopicName.validate(bytes, topic)
        let packetID: UInt16 = qos == .atMostOnce ? 0 : bytes.checkedUInt16(at: topic.upperBound)
        guard qos == .atMostOnce || packetID != 0 else { throw Self.malformed("packet identifier 0") }
        return PublishPrefix(qos: qos, packetID: packetID, topic: topic, size: body + length - start)
    }

    private static func malformed(_ message: String) -> ProtocolError {
        ProtocolError(reason: .malformedPacket, requirement: "MQTT 3.3", offset: 0, message: message)
    }
}

extension RawSpan {
    /// Returns the byte at `offset`. The load is safe, because it checks its bounds and every bit pattern is a valid
    /// integer.
    func checkedByte(at offset: Int) -> UInt8 {
        self.unsafeLoad(fromByteOffset: offset, as: UInt8.self)
    }

    func checkedUInt16(at offset: Int) -> UInt16 {
        UInt16(self.checkedByte(at: offset)) << 8 | UInt16(self.checkedByte(at: offset + 1))
    }
}
