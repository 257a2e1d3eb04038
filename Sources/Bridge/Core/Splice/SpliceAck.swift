import Protocol

/// An acknowledgement with any reason code.
///
/// Brokers send reason codes that MQTT does not allow in acknowledgements, such as mosquitto's 0x95 for
/// `message_size_limit`. If these codes were treated as protocol errors, the message would be resent forever.
struct SpliceAck {
    let kind: AckKind
    let packetID: UInt16
    let reason: ReasonCode

    init(_ frame: Frame, in bytes: RawSpan, version: ProtocolVersion) throws(ProtocolError) {
        let hasReason: Bool = version == .v5 && frame.end > frame.bodyStart + 2
        var prefix: Frame = frame
        if hasReason { prefix.end = frame.bodyStart + 2 }
        let view: AckView = try AckView(frame: prefix, in: bytes, version: version, from: .server)
        self.kind = view.kind
        self.packetID = view.packetID
        self.reason = hasReason ? ReasonCode(rawValue: bytes.checkedByte(at: prefix.end)) : .success
    }
}
