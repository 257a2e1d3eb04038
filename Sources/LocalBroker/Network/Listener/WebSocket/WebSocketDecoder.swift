import NIOCore

/// Extracts the payloads from a client's WebSocket frames. It does no I/O.
///
/// MQTT treats the payloads of binary frames as one stream of bytes, however they are split into frames and messages
/// [MQTT-6.0.0-2]. Each payload is therefore passed on as it arrives, and only control frames are buffered.
struct WebSocketDecoder {
    /// A control frame that needs a response.
    enum Control: Equatable {
        case ping(ByteBuffer)
        /// A close frame, with its status code if the client sent one. The caller must ignore any later input.
        case close(code: UInt16?)
    }

    private enum Phase {
        case first
        case length
        /// How many bytes of the length are missing.
        case longLength(missing: Int)
        case mask(missing: Int)
        case payload
    }

    private let payloadMax: Int
    private var phase = Phase.first
    private var opcode = WebSocketFraming.Opcode.binary
    private var isFinal = true
    /// A message has begun, and its final frame has not come.
    private var isInMessage = false
    /// How many bytes the length takes; 1 for the short form.
    private var lengthSize = 1
    private var remaining: UInt64 = 0
    /// The mask for the next four bytes of the payload, in little-endian order.
    private var mask: UInt32 = 0
    private var control = ByteBuffer()

    /// - Parameter payloadMax: the largest payload of one frame, in bytes.
    init(payloadMax: Int) {
        self.payloadMax = payloadMax
    }

    /// Continues at `at` until a control frame needs a response, or to the end.
    ///
    /// - Parameter payload: receives the bytes of binary frames, also those before an error.
    /// - Returns: nil at the end of the bytes.
    /// - Throws: a violation. After that the decoder must not be used.
    mutating func next(
        in bytes: UnsafeRawBufferPointer,
        at: inout Int,
        payload: inout ByteBuffer
    ) throws(WebSocketError) -> Control? {
        while at < bytes.count {
            switch self.phase {
            case .first:
                try self.onFirst(bytes[at])
                at += 1
            case .length:
                try self.onLength(bytes[at])
                at += 1
            case .longLength(let missing):
                self.remaining = self.remaining << 8 | UInt64(bytes[at])
                at += 1
                self.phase = .longLength(missing: missing - 1)
                if missing == 1 { try self.onLongLength() }
            case .mask(let missing):
                self.mask = self.mask >> 8 | UInt32(bytes[at]) << 24
                at += 1
                self.phase = missing == 1 ? .payload : .mask(missing: missing - 1)
                if missing == 1, self.remaining == 0, let control = try self.endFrame() { return control }
            case .payload:
                let count = Int(min(self.remaining, UInt64(bytes.count - at)))
                let part = UnsafeRawBufferPointer(rebasing: bytes[at..<(at + count)])
                at += count
                self.remaining -= UInt64(count)
                if self.opcode.isControl {
                    Self.unmask(part, &self.mask, into: &self.control)
                } else {
                    Self.unmask(part, &self.mask, into: &payload)
                }
                if self.remaining == 0, let control = try self.endFrame() { return control }
            }
        }
        return nil
    }

    // MARK: The header

    private mutating func onFirst(_ byte: UInt8) throws(WebSocketError) {
        guard byte & 0x70 == 0 else { throw .violation(.protocolError, "a reserved bit is set") }
        guard let opcode = WebSocketFraming.Opcode(rawValue: byte & 0x0F) else {
            throw .violation(.protocolError, "reserved opcode")
        }
        self.opcode = opcode
        self.isFinal = byte & 0x80 != 0
        switch opcode {
        case .continuation:
            guard self.isInMessage else { throw .violation(.protocolError, "unexpected continuation frame") }
            self.isInMessage = !self.isFinal
        case .binary:
            guard !self.isInMessage else {
                throw .violation(.protocolError, "new message before the previous one was complete")
            }
            self.isInMessage = !self.isFinal
        case .text:
            // MQTT packets must be sent in binary frames. [MQTT-6.0.0-1]
            guard !self.isInMessage else {
                throw .violation(.protocolError, "new message before the previous one was complete")
            }
            throw .violation(.unacceptableData, "text frames are not allowed")
        case .close, .ping, .pong:
            guard self.isFinal else { throw .violation(.protocolError, "a control frame is fragmented") }
        }
        self.phase = .length
    }

    private mutating func onLength(_ byte: UInt8) throws(WebSocketError) {
        guard byte & 0x80 != 0 else { throw .violation(.protocolError, "a frame is not masked") }
        let length = byte & 0x7F
        guard length <= 125 || !self.opcode.isControl else {
            throw .violation(.protocolError, "a control frame is longer than 125 bytes")
        }
        self.remaining = length > 125 ? 0 : UInt64(length)
        self.lengthSize = length == 126 ? 2 : length == 127 ? 8 : 1
        self.phase = length > 125 ? .longLength(missing: self.lengthSize) : .mask(missing: 4)
    }

    private mutating func onLongLength() throws(WebSocketError) {
        guard self.remaining > (self.lengthSize == 2 ? 125 : 0xFFFF), self.remaining <= UInt64(Int64.max) else {
            throw .violation(.protocolError, "the frame length is not minimally encoded")
        }
        guard self.remaining <= UInt64(self.payloadMax) else {
            let text = "frame of \(self.remaining) bytes exceeds the limit of \(self.payloadMax)"
            throw .violation(.messageTooBig, "\(text) (setting: --max-packet-size)")
        }
        self.phase = .mask(missing: 4)
    }

    // MARK: The payload

    private mutating func endFrame() throws(WebSocketError) -> Control? {
        self.phase = .first
        guard self.opcode.isControl else { return nil }
        let payload = self.control
        self.control = ByteBuffer()
        switch self.opcode {
        case .ping: return .ping(payload)
        case .close: return .close(code: try Self.closeCode(payload))
        default: return nil
        }
    }

    /// The code in a close frame's payload; throws if it is invalid. [RFC 6455, 5.5.1, 7.4]
    private static func closeCode(_ payload: ByteBuffer) throws(WebSocketError) -> UInt16? {
        var payload = payload
        guard payload.readableBytes > 0 else { return nil }
        guard let code = payload.readInteger(as: UInt16.self) else {
            throw .violation(.protocolError, "truncated close code")
        }
        switch code {
        case 1000...1003, 1007...1014, 3000...4999: break
        default: throw .violation(.protocolError, "invalid close code")
        }
        guard String(validating: payload.readableBytesView, as: UTF8.self) != nil else {
            throw .violation(.invalidPayload, "the close reason is not valid UTF-8")
        }
        return code
    }

    /// Appends unmasked bytes, eight at a time, and rotates the mask for the next byte.
    private static func unmask(
        _ bytes: UnsafeRawBufferPointer,
        _ mask: inout UInt32,
        into buffer: inout ByteBuffer
    ) {
        let key = mask
        buffer.writeWithUnsafeMutableBytes(minimumWritableBytes: bytes.count) { target in
            let wide = UInt64(littleEndian: UInt64(key) << 32 | UInt64(key))
            var index = 0
            while index + 8 <= bytes.count {
                let word = bytes.loadUnaligned(fromByteOffset: index, as: UInt64.self) ^ wide
                target.storeBytes(of: word, toByteOffset: index, as: UInt64.self)
                index += 8
            }
            while index < bytes.count {
                target[index] = bytes[index] ^ UInt8(truncatingIfNeeded: key >> (8 * UInt32(index & 3)))
                index += 1
            }
            return bytes.count
        }
        let rotation = UInt32(bytes.count & 3) * 8
        if rotation > 0 { mask = key >> rotation | key << (32 - rotation) }
    }
}

extension WebSocketFraming.Opcode {
    var isControl: Bool { self.rawValue >= 0x8 }
}
