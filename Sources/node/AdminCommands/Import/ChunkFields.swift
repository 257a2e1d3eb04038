import DunlinControl
import NIOCore
import Protocol

/// Reads the fields of one chunk of a `mosquitto.db`.
struct ChunkFields {
    let file: ByteBuffer
    var offset: Int
    var end: Int

    mutating func bytes(_ count: Int) throws(ControlFailure) -> ByteBufferView {
        guard count <= self.end - self.offset,
            let view: ByteBufferView = self.file.viewBytes(at: self.offset, length: count)
        else {
            throw ControlFailure(
                self.end == self.file.writerIndex ? "the file ends within a chunk" : "a chunk is too short"
            )
        }
        self.offset += count
        return view
    }

    mutating func integer<Value: FixedWidthInteger>() throws(ControlFailure) -> Value {
        self.file.getInteger(at: try self.bytes(MemoryLayout<Value>.size).startIndex) ?? 0
    }

    mutating func length() throws(ControlFailure) -> Int { Int(try self.integer() as UInt16) }

    /// Reads a time in either byte order. The wrong order gives a far larger number for any realistic time, so the
    /// smaller value is used.
    mutating func time() throws(ControlFailure) -> Int64 {
        let value: UInt64 = try self.integer()
        guard min(value, value.byteSwapped) < 1 << 40 else { throw ControlFailure("a time is invalid") }
        return Int64(min(value, value.byteSwapped))
    }

    mutating func qos() throws(ControlFailure) -> QoS {
        guard let qos = QoS(rawValue: try self.integer()) else { throw ControlFailure("a QoS is invalid") }
        return qos
    }

    mutating func text(_ count: Int) throws(ControlFailure) -> String {
        let bytes: ByteBufferView = try self.bytes(count)
        guard !bytes.contains(0), let text = String(validating: bytes, as: UTF8.self) else {
            throw ControlFailure("a name is not UTF-8 text")
        }
        return text
    }

    /// Skips to the chunk's last `count` bytes.
    mutating func skipPadding(before count: Int) throws(ControlFailure) {
        guard (0...4).contains(self.end - self.offset - count) else {
            throw ControlFailure("a chunk has the wrong length")
        }
        self.offset = self.end - count
    }
}
