/// Reads a packet's fields. It does all the decoder's offset arithmetic, and checks every length before using it.
///
/// The bytes are passed to each call instead of stored, because a span cannot outlive the call that provided it. The
/// small reads are always inlined; otherwise the calls take a third of the time needed to parse a PUBLISH.
struct Cursor {
    var offset: Int
    let end: Int

    var isAtEnd: Bool { self.offset >= self.end }

    init(offset: Int, end: Int) {
        self.offset = offset
        self.end = end
    }

    /// Creates a cursor over the body of a packet.
    init(_ frame: Frame) {
        self.init(offset: frame.bodyStart, end: frame.end)
    }

    @inline(__always)
    private func require(_ count: Int) throws(ProtocolError) {
        if self.end - self.offset < count {
            throw Self.truncated(at: self.offset)
        }
    }

    @inline(never)
    private static func truncated(at offset: Int) -> ProtocolError {
        .malformed("MQTT-4.13.1-1", at: offset, "packet ends within a field")
    }

    @inline(__always)
    mutating func readByte(_ bytes: RawSpan) throws(ProtocolError) -> UInt8 {
        try self.require(1)
        let value = bytes.unsafeLoad(fromByteOffset: self.offset, as: UInt8.self)
        self.offset += 1
        return value
    }

    @inline(__always)
    mutating func readUInt16(_ bytes: RawSpan) throws(ProtocolError) -> UInt16 {
        try self.require(2)
        let value = UInt16(bigEndian: bytes.unsafeLoadUnaligned(fromByteOffset: self.offset, as: UInt16.self))
        self.offset += 2
        return value
    }

    @inline(__always)
    mutating func readUInt32(_ bytes: RawSpan) throws(ProtocolError) -> UInt32 {
        try self.require(4)
        let value = UInt32(bigEndian: bytes.unsafeLoadUnaligned(fromByteOffset: self.offset, as: UInt32.self))
        self.offset += 4
        return value
    }

    /// A variable byte integer inside an MQTT 5 packet: four bytes at most, in minimal form [MQTT-1.5.5-1].
    mutating func readVariableByteInteger(_ bytes: RawSpan) throws(ProtocolError) -> Int {
        let start = self.offset
        var value = 0
        var shift = 0
        while true {
            let byte = try self.readByte(bytes)
            value |= Int(byte & 0x7F) << shift
            if byte < 0x80 {
                if byte == 0 && shift > 0 {
                    throw .malformed("MQTT-1.5.5-1", at: start, "variable byte integer not in minimal form")
                }
                return value
            }
            shift += 7
            if shift > 21 {
                throw .malformed("MQTT 1.5.5", at: start, "variable byte integer of more than four bytes")
            }
        }
    }

    /// Reads binary data with a two-byte length, and returns the range of its content (MQTT 5, section 1.5.6).
    @inline(__always)
    mutating func readBinary(_ bytes: RawSpan) throws(ProtocolError) -> Range<Int> {
        let count = Int(try self.readUInt16(bytes))
        try self.require(count)
        let start = self.offset
        self.offset += count
        return Range(uncheckedBounds: (start, start + count))
    }

    /// Validates a UTF-8 string, and returns the range of its content [MQTT-1.5.4-1], [MQTT-1.5.4-2].
    mutating func readString(_ bytes: RawSpan) throws(ProtocolError) -> Range<Int> {
        let range = try self.readBinary(bytes)
        try UTF8Validation.validate(bytes, range)
        return range
    }

    /// A packet identifier, which is never 0 [MQTT-2.2.1-3].
    @inline(__always)
    mutating func readPacketID(_ bytes: RawSpan) throws(ProtocolError) -> UInt16 {
        let value = try self.readUInt16(bytes)
        if value == 0 {
            throw .violation("MQTT-2.2.1-3", at: self.offset - 2, "packet identifier 0")
        }
        return value
    }

    /// Returns a cursor over the next `count` bytes, and skips them.
    mutating func split(_ count: Int) throws(ProtocolError) -> Cursor {
        try self.require(count)
        let part = Cursor(offset: self.offset, end: self.offset + count)
        self.offset += count
        return part
    }

    /// Nothing may follow the last field of a packet.
    func requireEnd() throws(ProtocolError) {
        if self.offset != self.end {
            throw .malformed("MQTT-4.13.1-1", at: self.offset, "bytes after the last field")
        }
    }
}

extension RawSpan {
    /// Copies a range of bytes, which must already be validated, to a string.
    func string(_ range: Range<Int>) -> String {
        self.extracting(range).withUnsafeBytes { String(decoding: $0, as: UTF8.self) }
    }

    /// Copies a range of bytes to an array.
    func array(_ range: Range<Int>) -> [UInt8] {
        self.extracting(range).withUnsafeBytes { [UInt8]($0) }
    }
}
