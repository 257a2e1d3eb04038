import NIOCore

/// Appends a packet field by field, and fills in each length after its content has been written.
///
/// The writer owns the buffer while it works. The caller moves it in and back out, so that it is not copied.
struct PacketWriter {
    /// `ByteBuffer` traps beyond 4 GiB. The margin covers the offset of a slice in its storage, which is below 16 MiB,
    /// and the fixed-size fields that are written between two calls of `requireRoom`.
    private static let maximumWriterIndex = Int(UInt32.max) - (32 << 20)

    var buffer: ByteBuffer
    private let start: Int
    private let maximumSize: Int

    init(_ buffer: consuming ByteBuffer, maximumSize: Int = .max) {
        let start: Int = buffer.writerIndex
        self.start = start
        self.maximumSize = min(maximumSize, FrameScanner.packetSizeMax, Self.maximumWriterIndex - start)
        self.buffer = buffer
    }

    /// Where the next field goes.
    var offset: Int { self.buffer.writerIndex }

    /// An error for a packet that cannot be encoded.
    func unencodable(_ requirement: String, _ message: String) -> ProtocolError {
        .malformed(requirement, at: self.buffer.writerIndex, message)
    }

    /// Throws if `count` more bytes would exceed the size limit. Call it before each field that can be long or
    /// repeated.
    func requireRoom(for count: Int) throws(ProtocolError) {
        if self.offset - self.start + count > self.maximumSize {
            throw self.tooLarge()
        }
    }

    @inline(never)
    private func tooLarge() -> ProtocolError {
        let message: String = "packet exceeds the limit of \(max(self.maximumSize, 0)) bytes"
        return .refused(.packetTooLarge, "MQTT 2.1.4", at: self.offset, message)
    }

    mutating func write(_ value: some FixedWidthInteger) {
        self.buffer.writeInteger(value)
    }

    /// A two-byte length and the bytes (MQTT 5, section 1.5.6).
    mutating func writeBinary(_ bytes: [UInt8]) throws(ProtocolError) {
        guard let count = UInt16(exactly: bytes.count) else {
            throw self.unencodable("MQTT 1.5.6", "binary data of more than 65,535 bytes")
        }
        try self.requireRoom(for: 2 + Int(count))
        self.buffer.writeInteger(count)
        self.buffer.writeBytes(bytes)
    }

    /// A two-byte length and UTF-8 text without U+0000 [MQTT-1.5.4-2]. A Swift string cannot hold a surrogate.
    mutating func writeString(_ text: String) throws(ProtocolError) {
        guard let count = UInt16(exactly: text.utf8.count) else {
            throw self.unencodable("MQTT 1.5.4", "string of more than 65,535 bytes")
        }
        if text.utf8.contains(0) {
            throw self.unencodable("MQTT-1.5.4-2", "U+0000 in a string")
        }
        try self.requireRoom(for: 2 + Int(count))
        self.buffer.writeInteger(count)
        self.buffer.writeString(text)
    }

    /// A packet identifier, which is never 0 [MQTT-2.2.1-3].
    mutating func writePacketID(_ packetID: UInt16) throws(ProtocolError) {
        if packetID == 0 {
            throw self.unencodable("MQTT-2.2.1-3", "packet identifier 0")
        }
        self.buffer.writeInteger(packetID)
    }

    // MARK: Lengths

    /// Leaves one byte for a variable byte integer and returns where the content starts.
    mutating func beginLength() -> Int {
        self.buffer.writeInteger(0 as UInt8)
        return self.buffer.writerIndex
    }

    /// Writes the length in front of the content at `start`, and moves the content if the length needs several bytes.
    mutating func endLength(_ start: Int) throws(ProtocolError) {
        let length = self.buffer.writerIndex - start
        if length > VariableByteInteger.max {
            throw .refused(.packetTooLarge, "MQTT 1.5.5", at: start, "content of more than 268,435,455 bytes")
        }
        let extra = VariableByteInteger.encodedLength(length) - 1
        self.buffer.writeRepeatingByte(0, count: extra)
        let readerIndex = self.buffer.readerIndex
        self.buffer.withUnsafeMutableReadableBytes { bytes in
            guard let base = bytes.baseAddress else { return }
            let content = base + (start - readerIndex)
            (content + extra).copyMemory(from: content, byteCount: length)
            _ = VariableByteInteger.store(length, at: content - 1)
        }
    }
}
