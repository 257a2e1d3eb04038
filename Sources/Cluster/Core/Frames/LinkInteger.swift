package import NIOCore
import Support

/// The variable-length integers of the link protocol, which are in the format `LEB128`.
///
/// Most numbers on a link are small, and a shorter encoding takes less CPU time to compress.
enum LinkInteger {
    /// The length of `value` in bytes.
    static func size(of value: UInt64) -> Int {
        max(1, (UInt64.bitWidth - value.leadingZeroBitCount + 6) / 7)
    }

    /// Reads a number at `offset`; `nil` if the bytes end before the number does.
    ///
    /// - Throws: `malformed` if it is longer than `bytesMax`, does not fit 64 bits, or is not in its shortest form.
    static func read(
        _ span: RawSpan,
        at offset: inout Int,
        bytesMax: Int = LEB128.bytesMax
    ) throws(LinkError) -> UInt64? {
        do throws(LEB128.Failure) {
            return try LEB128.read(at: &offset, end: span.byteCount, bytesMax: bytesMax) {
                // The load is bounds-checked, and every bit pattern is a valid byte.
                span.unsafeLoad(fromByteOffset: $0, as: UInt8.self)
            }
        } catch {
            switch error {
            case .exceeds64Bits: throw LinkError(.malformed, "integer exceeds 64 bits")
            case .notMinimal: throw LinkError(.malformed, "integer is not minimally encoded")
            case .tooLong: throw LinkError(.malformed, "integer encoding is too long")
            }
        }
    }
}

extension ByteBuffer {
    /// Appends a variable-length integer.
    package mutating func writeLinkInteger(_ value: UInt64) {
        LEB128.forEachByte(of: value) { self.writeInteger($0) }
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

    /// Reads `length` bytes as text, or reads nothing and returns nil if any byte is not ASCII. This is much faster
    /// than `String(validating:as:)`, which is not specialized.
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
