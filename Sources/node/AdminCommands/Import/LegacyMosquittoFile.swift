import DunlinControl
import NIOCore

/// Converts a `mosquitto.db` of format 3 (up to mosquitto 1.5.5) or 4 (later releases of 1.5) to format 5.
///
/// These formats have packed fields, and strings that begin with their lengths. Their sessions never expire.
enum LegacyMosquittoFile {
    static func converted(_ file: ByteBuffer, format: UInt32) throws(ControlFailure) -> ByteBuffer {
        var fields = ChunkFields(file: file, offset: 0, end: file.writerIndex)
        var result = ByteBuffer(bytes: try fields.bytes(MosquittoDatabase.headerBytes))
        while fields.offset < fields.end {
            let start: Int = fields.offset
            do throws(ControlFailure) {
                let (type, length): (UInt16, UInt32) = (try fields.integer(), try fields.integer())
                guard let chunk = MosquittoDatabase.Chunk(rawValue: UInt32(type)) else {
                    throw ControlFailure("chunk type \(type) is unknown")
                }
                let body: ByteBuffer =
                    switch chunk {
                    case .configuration: try Self.configuration(&fields)
                    case .message: try Self.message(&fields, hasSourceUser: format == 4)
                    case .entry: try Self.entry(&fields)
                    case .retained: ByteBuffer(bytes: try fields.bytes(8))
                    case .subscription: try Self.subscription(&fields)
                    case .client: try Self.client(&fields, length: Int(clamping: length))
                    }
                guard body.readableBytes > 0 else { continue }
                guard result.readableBytes + body.readableBytes < 3 << 30 else {
                    throw ControlFailure("it is too large")
                }
                result.writeMultipleIntegers(chunk.rawValue, UInt32(body.readableBytes))
                result.writeImmutableBuffer(body)
            } catch {
                throw ControlFailure("it is damaged at byte \(start): \(error)")
            }
        }
        return result
    }

    private static func string(_ fields: inout ChunkFields) throws(ControlFailure) -> ByteBufferView {
        try fields.bytes(fields.length())
    }

    private static func configuration(_ fields: inout ChunkFields) throws(ControlFailure) -> ByteBuffer {
        let (flags, lastID): (ByteBufferView, ByteBufferView) = (try fields.bytes(2), try fields.bytes(8))
        return ByteBuffer(bytes: Array(lastID) + flags)
    }

    /// Converts a message chunk. Returns an empty buffer for a message without a topic, which mosquitto writes for a
    /// message that its ACL has denied.
    private static func message(_ fields: inout ChunkFields, hasSourceUser: Bool) throws(ControlFailure) -> ByteBuffer {
        var body = ByteBuffer(bytes: try fields.bytes(8))
        let publisher: ByteBufferView = try Self.string(&fields)
        // Skip the publisher's user name and port, and two packet identifiers.
        if hasSourceUser { _ = try fields.bytes(fields.length() + 2) }
        _ = try fields.bytes(4)
        let topic: ByteBufferView = try Self.string(&fields)
        let (qosAndRetain, size): (UInt16, UInt32) = (try fields.integer(), try fields.integer())
        body.writeMultipleIntegers(0 as UInt64, size)
        body.writeMultipleIntegers(0 as UInt16, UInt16(publisher.count), 0 as UInt16)
        body.writeMultipleIntegers(UInt16(topic.count), 0 as UInt16, qosAndRetain)
        body.writeBytes(publisher)
        body.writeBytes(topic)
        body.writeBytes(try fields.bytes(Int(clamping: size)))
        return topic.isEmpty ? ByteBuffer() : body
    }

    private static func entry(_ fields: inout ChunkFields) throws(ControlFailure) -> ByteBuffer {
        let client: ByteBufferView = try Self.string(&fields)
        // The IDs of the message and the packet.
        var body = ByteBuffer(bytes: try fields.bytes(10))
        let (qos, retain): (UInt8, UInt8) = (try fields.integer(), try fields.integer())
        let (direction, state): (UInt8, UInt8) = (try fields.integer(), try fields.integer())
        let flags: UInt8 = try min(retain, 1) << 4 | min(fields.integer(), 1)
        body.writeMultipleIntegers(UInt16(client.count), qos, state, flags, direction)
        body.writeBytes(client)
        return body
    }

    private static func subscription(_ fields: inout ChunkFields) throws(ControlFailure) -> ByteBuffer {
        let (client, filter): (ByteBufferView, ByteBufferView) = (try Self.string(&fields), try Self.string(&fields))
        let qos: UInt8 = try fields.integer()
        var body = ByteBuffer()
        body.writeMultipleIntegers(0 as UInt32, UInt16(client.count), UInt16(filter.count), qos, 0 as UInt8)
        body.writeBytes(client)
        body.writeBytes(filter)
        return body
    }

    private static func client(_ fields: inout ChunkFields, length: Int) throws(ControlFailure) -> ByteBuffer {
        let client: ByteBufferView = try Self.string(&fields)
        // The last packet identifier, and a `time_t` of 4 or 8 bytes.
        let rest: Int = length - 2 - client.count
        guard rest == 6 || rest == 10 else { throw ControlFailure("a chunk has the wrong length") }
        _ = try fields.bytes(rest)
        var body = ByteBuffer()
        body.writeMultipleIntegers(0 as UInt64, UInt32.max, 0 as UInt16, UInt16(client.count))
        body.writeBytes(client)
        return body
    }
}
