package import NIOCore

/// The variable-length integers of the link protocol: seven bits a byte, least significant group first, the top bit set
/// on every byte but the last (LEB128, the same form as MQTT's variable byte integer, here up to ten bytes).
///
/// Most numbers on a link are small, and the fewest bytes are the cheapest to compress.
enum LinkInteger {
    /// The longest form of a 64-bit number.
    static let bytesMax = 10

    /// The length of `value` in bytes.
    static func size(of value: UInt64) -> Int {
        max(1, (UInt64.bitWidth - value.leadingZeroBitCount + 6) / 7)
    }

    @inline(__always)
    static func forEachByte(of value: UInt64, _ write: (UInt8) -> Void) {
        var rest = value
        while rest >= 0x80 {
            write(UInt8(truncatingIfNeeded: rest) | 0x80)
            rest >>= 7
        }
        write(UInt8(truncatingIfNeeded: rest))
    }

    /// Reads a number at `offset`; `nil` if the bytes end before the number does.
    ///
    /// - Throws: `malformed` if it is longer than `bytesMax`, does not fit 64 bits, or is not in its shortest form.
    ///   Each number has one encoding only, so that digests and golden frames can be compared as bytes.
    static func read(
        _ span: RawSpan,
        at offset: inout Int,
        bytesMax: Int = LinkInteger.bytesMax
    ) throws(LinkError) -> UInt64? {
        var value: UInt64 = 0
        var shift: UInt64 = 0
        var position = offset
        while position < span.byteCount {
            let byte = span.unsafeLoad(fromByteOffset: position, as: UInt8.self)
            position += 1
            let bits = UInt64(byte & 0x7F)
            if shift == 63, bits > 1 { throw LinkError(.malformed, "integer exceeds 64 bits") }
            value |= bits << shift
            if byte & 0x80 == 0 {
                if byte == 0, shift > 0 { throw LinkError(.malformed, "integer is not minimally encoded") }
                offset = position
                return value
            }
            shift += 7
            if position - offset >= bytesMax { throw LinkError(.malformed, "integer encoding is too long") }
        }
        return nil
    }
}

extension ByteBuffer {
    /// Appends a variable-length integer.
    package mutating func writeLinkInteger(_ value: UInt64) {
        LinkInteger.forEachByte(of: value) { self.writeInteger($0) }
    }
}

/// Reads a frame's body from front to back. Every read is checked against the end of the body, whatever lengths and
/// counts claim.
struct BodyReader {
    private var buffer: ByteBuffer

    init(_ body: ByteBuffer) {
        self.buffer = body
    }

    var remaining: Int { self.buffer.readableBytes }

    mutating func integer<Value: FixedWidthInteger>(as type: Value.Type = Value.self) throws(LinkError) -> Value {
        guard let value = self.buffer.readInteger(as: type) else { throw Self.short }
        return value
    }

    mutating func linkInteger() throws(LinkError) -> UInt64 {
        var offset = 0
        guard let value = try LinkInteger.read(self.buffer.readableBytesSpan, at: &offset) else { throw Self.short }
        self.buffer.moveReaderIndex(forwardBy: offset)
        return value
    }

    /// The number of elements that follow, each at least `bytesEach` long. Refused if the rest of the body is too short
    /// for them.
    mutating func count(bytesEach: Int) throws(LinkError) -> Int {
        let value = try self.linkInteger()
        guard value <= UInt64(self.remaining / bytesEach) else { throw Self.short }
        return Int(value)
    }

    mutating func bytes(_ length: Int) throws(LinkError) -> [UInt8] {
        guard let bytes = self.buffer.readBytes(length: length) else { throw Self.short }
        return bytes
    }

    /// Reads nothing unless all bytes are ASCII. Much faster than `String(validating:as:)`, which is not specialized.
    mutating func asciiText(_ length: Int) -> String? {
        guard let text = self.buffer.getString(at: self.buffer.readerIndex, length: length),
            text.utf8.allSatisfy({ $0 < 0x80 })
        else { return nil }
        self.buffer.moveReaderIndex(forwardBy: length)
        return text
    }

    mutating func name() throws(LinkError) -> String {
        let length = Int(try self.integer(as: UInt8.self))
        let bytes = try self.bytes(length)
        guard length > 0, let name = String(validating: bytes, as: UTF8.self) else {
            throw LinkError(.malformed, "a node name is empty or not UTF-8")
        }
        return name
    }

    /// All remaining bytes, without copying.
    mutating func rest() -> ByteBuffer {
        let rest = self.buffer
        self.buffer.moveReaderIndex(to: self.buffer.writerIndex)
        return rest
    }

    /// All remaining bytes, of which there must be at least one.
    mutating func line() throws(LinkError) -> ByteBuffer {
        guard self.remaining > 0 else { throw Self.short }
        return self.rest()
    }

    func end() throws(LinkError) {
        guard self.remaining == 0 else { throw LinkError(.malformed, "trailing bytes in a frame") }
    }

    private static let short = LinkError(.malformed, "truncated frame")
}
