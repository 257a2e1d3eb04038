/// A packet cannot be decoded or encoded, because it breaks a rule of MQTT or exceeds a size limit.
public struct ProtocolError: Error, Hashable, Sendable {
    /// The kind of error, such as ``ReasonCode/malformedPacket`` or ``ReasonCode/packetTooLarge``. After a decoding
    /// error, send it to an MQTT 5 peer in CONNACK or DISCONNECT.
    public let reason: ReasonCode
    /// The rule that was broken, for diagnostics.
    ///
    /// This is an identifier from the MQTT 5 standard ("MQTT-3.3.1-4"), or a section number ("MQTT 2.2.2.2") if the
    /// rule has no identifier. Rules that exist only in MQTT 3 have the prefix "MQTT3".
    public let requirement: String
    /// The offset of the error in the decoder's input, or in the encoder's buffer.
    package let offset: Int
    /// A description of the error for logs. The wording can change between releases.
    public let message: String

    package init(reason: ReasonCode, requirement: String, offset: Int, message: String) {
        self.reason = reason
        self.requirement = requirement
        self.offset = offset
        self.message = message
    }
}

extension ProtocolError: CustomStringConvertible {
    public var description: String {
        "\(self.message) [\(self.requirement)] at byte \(self.offset), \(self.reason)"
    }
}

extension ProtocolError {
    // Out of line, so that the throwing branches of the hot path stay small.

    @inline(never)
    static func malformed(_ requirement: String, at offset: Int, _ message: String) -> ProtocolError {
        ProtocolError(reason: .malformedPacket, requirement: requirement, offset: offset, message: message)
    }

    @inline(never)
    static func violation(_ requirement: String, at offset: Int, _ message: String) -> ProtocolError {
        ProtocolError(reason: .protocolError, requirement: requirement, offset: offset, message: message)
    }

    @inline(never)
    static func tooLarge(size: Int, limit: Int, at offset: Int) -> ProtocolError {
        let message = "packet of \(size) bytes exceeds the limit of \(limit)"
        return ProtocolError(reason: .packetTooLarge, requirement: "MQTT-3.2.2-15", offset: offset, message: message)
    }

    @inline(never)
    static func refused(
        _ reason: ReasonCode,
        _ requirement: String,
        at offset: Int,
        _ message: String
    ) -> ProtocolError {
        ProtocolError(reason: reason, requirement: requirement, offset: offset, message: message)
    }
}
