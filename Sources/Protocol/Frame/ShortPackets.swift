package import NIOCore

/// Writes packets that a broker sends very often, or before a connection is established. No writer can fail.
///
/// Packets with properties are written by `Packet.encode`.
package enum ShortPackets {
    /// PUBACK, PUBREC, PUBREL or PUBCOMP; in MQTT 5 the reason is left out when it is success (section 3.4.2.1).
    package static func write(
        _ kind: AckKind,
        packetID: UInt16,
        reason: ReasonCode = .success,
        version: ProtocolVersion,
        into buffer: inout ByteBuffer
    ) {
        let first = UInt32(kind.type.firstByte) << 24
        if version == .v5 && reason != .success {
            buffer.writeInteger(first | 3 << 16 | UInt32(packetID))
            buffer.writeInteger(reason.rawValue)
        } else {
            buffer.writeInteger(first | 2 << 16 | UInt32(packetID))
        }
    }

    package static func writePingReq(into buffer: inout ByteBuffer) {
        buffer.writeInteger(0xC000 as UInt16)
    }

    package static func writePingResp(into buffer: inout ByteBuffer) {
        buffer.writeInteger(0xD000 as UInt16)
    }

    /// A CONNACK without properties. Session Present is never set in MQTT 3.1, or with an error [MQTT-3.2.2-6].
    package static func writeConnAck(
        _ reason: ReasonCode,
        sessionPresent: Bool,
        version: ProtocolVersion,
        into buffer: inout ByteBuffer
    ) {
        let present: UInt8 = sessionPresent && reason == .success && version != .v31 ? 1 : 0
        let isV5 = version == .v5
        let code: UInt8 = isV5 ? reason.rawValue : reason.connectReturnCode
        let header: UInt32 = UInt32(PacketType.connAck.firstByte) << 8 | (isV5 ? 3 : 2)
        let body: UInt32 = UInt32(present) << 8 | UInt32(code)
        buffer.writeInteger(header << 16 | body)
        if isV5 { buffer.writeInteger(0 as UInt8) }
    }

    /// A SUBACK without properties, with one code per filter, in order [MQTT-3.9.3-1]. MQTT 3 has only one failure,
    /// 0x80.
    package static func writeSubAck(
        packetID: UInt16,
        reasons: [ReasonCode],
        version: ProtocolVersion,
        into buffer: inout ByteBuffer
    ) {
        Self.write(.subAck, packetID: packetID, reasons: reasons, version: version, into: &buffer)
    }

    /// An UNSUBACK without properties; MQTT 3 has no codes in it.
    package static func writeUnsubAck(
        packetID: UInt16,
        reasons: [ReasonCode],
        version: ProtocolVersion,
        into buffer: inout ByteBuffer
    ) {
        Self.write(
            .unsubAck,
            packetID: packetID,
            reasons: version == .v5 ? reasons : [],
            version: version,
            into: &buffer
        )
    }

    /// Writes the packet in one step, because separate writes would be a significant part of a subscription's cost.
    private static func write(
        _ type: PacketType,
        packetID: UInt16,
        reasons: [ReasonCode],
        version: ProtocolVersion,
        into buffer: inout ByteBuffer
    ) {
        let remaining = (version == .v5 ? 3 : 2) + reasons.count
        buffer.writeWithUnsafeMutableBytes(minimumWritableBytes: 5 + remaining) { target in
            guard let base = target.baseAddress else { return 0 }
            target[0] = type.firstByte
            let start = 1 + VariableByteInteger.store(remaining, at: base + 1)
            target.storeBytes(of: packetID.bigEndian, toByteOffset: start, as: UInt16.self)
            // The length of the properties.
            if version == .v5 { target[start + 2] = 0 }
            let first = start + remaining - reasons.count
            for (index, reason) in reasons.enumerated() {
                target[first + index] = version != .v5 && reason.isError ? 0x80 : reason.rawValue
            }
            return start + remaining
        }
    }

    /// A DISCONNECT without properties; in MQTT 3 it has no body and only a client sends it.
    package static func writeDisconnect(
        _ reason: ReasonCode = .normalDisconnection,
        version: ProtocolVersion,
        into buffer: inout ByteBuffer
    ) {
        if version == .v5 && reason != .normalDisconnection {
            buffer.writeInteger(0xE001 as UInt16)
            buffer.writeInteger(reason.rawValue)
        } else {
            buffer.writeInteger(0xE000 as UInt16)
        }
    }
}
