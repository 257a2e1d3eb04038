import DunlinControl
import NIOCore
import Protocol

/// The records of a `mosquitto.db` in format 5 (mosquitto 1.6.0 to 1.6.9) or 6.
///
/// The file is a header followed by chunks, each with its type and length. A chunk begins with a C structure, whose
/// 64-bit fields have the byte order of the machine and whose padding depends on it. The file has no checksum.
struct MosquittoDatabase {
    struct Client {
        var id: String
        var userName: String?
        var listenerPort: UInt16
        var expirySeconds: UInt32
        /// Seconds since the Unix epoch; 0 if the client was connected.
        var expiresAt: Int64
        /// The name of an earlier client, which mosquitto has written for this anonymous one.
        fileprivate var staleUserName: String?
        /// Whether `userName` could be such a name too.
        var mayBeAnonymous: Bool = false
    }

    /// A message in a client's session.
    struct Entry {
        var client: String
        var message: UInt64
        var packetID: UInt16
        var qos: QoS
        var state: UInt8
        var retain: Bool
        var wasSent: Bool
        /// A QoS 2 message from the client, which mosquitto routes only when PUBREL arrives.
        var isIncoming: Bool
        var subscriptionIdentifier: UInt32
    }

    private enum Chunk: UInt32 {
        case configuration = 1
        case message, entry, retained, subscription, client
    }

    private static let magic: [UInt8] = [0x00, 0xB5, 0x00] + Array("mosquitto db".utf8)
    private static let headerBytes: Int = 23

    let format: UInt32
    private let file: ByteBuffer
    /// The offset of each message's chunk, by its ID. Messages are decoded again when they are needed, to save memory.
    private(set) var messages: [UInt64: Int] = [:]
    private(set) var clients: [Client] = []
    private(set) var entries: [Entry] = []
    private(set) var subscriptions: [(client: String, request: Subscribe)] = []
    private(set) var retained: [UInt64] = []

    /// Validates the whole file.
    init(_ file: ByteBuffer) throws(ControlFailure) {
        guard file.readableBytesView.starts(with: Self.magic), let format: UInt32 = file.getInteger(at: 19) else {
            throw ControlFailure(Self.description(ofUnknown: file))
        }
        guard format == 5 || format == 6 else {
            throw ControlFailure(
                "it has database format \(format), but only 5 and 6 are supported"
                    + (format < 5 ? "; start and stop mosquitto 2 with this file to convert it" : "")
            )
        }
        self.format = format
        self.file = file
        var offset: Int = Self.headerBytes
        repeat {
            do throws(ControlFailure) {
                var (chunk, fields): (Chunk, Fields) = try self.chunk(at: offset)
                guard (chunk == .configuration) == (offset == Self.headerBytes) else {
                    throw ControlFailure("a chunk is out of place")
                }
                try self.add(chunk, &fields, at: offset)
                offset = fields.end
            } catch {
                throw ControlFailure("it is damaged at byte \(offset): \(error)")
            }
        } while offset < file.writerIndex
    }

    private static func description(ofUnknown file: ByteBuffer) -> String {
        if file.readableBytes == 0 { return "it is empty" }
        if file.readableBytesView.starts(with: "SQLite format".utf8) {
            return "it is an SQLite database, not a mosquitto.db"
        }
        return file.readableBytesView.starts(with: Self.magic)
            ? "it ends within its header" : "it is not a mosquitto.db"
    }

    private func chunk(at offset: Int) throws(ControlFailure) -> (Chunk, Fields) {
        var fields = Fields(file: self.file, offset: offset, end: self.file.writerIndex)
        let (type, length): (UInt32, UInt32) = (try fields.integer(), try fields.integer())
        guard let chunk = Chunk(rawValue: type) else { throw ControlFailure("chunk type \(type) is unknown") }
        guard length <= fields.end - fields.offset else { throw ControlFailure("the file ends within a chunk") }
        fields.end = fields.offset + Int(length)
        return (chunk, fields)
    }

    private mutating func add(_ chunk: Chunk, _ fields: inout Fields, at offset: Int) throws(ControlFailure) {
        switch chunk {
        case .configuration:
            _ = try fields.bytes(9)
            guard try fields.integer() as UInt8 == 8 else { throw ControlFailure("message IDs do not have 8 bytes") }
        case .message:
            guard self.messages.updateValue(offset, forKey: try self.message(at: offset).id) == nil else {
                throw ControlFailure("two messages have the same ID")
            }
        case .entry: self.entries.append(try Self.entry(&fields))
        case .retained:
            self.retained.append(try fields.integer())
            try fields.skipPadding(before: 0)
        case .subscription: self.subscriptions.append(try Self.subscription(&fields))
        case .client: self.clients.append(try self.client(&fields))
        }
    }

    /// - Returns: `expiresAt` is in seconds since the Unix epoch; 0 for never.
    func message(at offset: Int) throws(ControlFailure) -> (id: UInt64, message: Message, expiresAt: Int64) {
        var fields: Fields = try self.chunk(at: offset).1
        let (id, expiresAt, payloadLength): (UInt64, Int64, UInt32) = (
            try fields.integer(), try fields.time(), try fields.integer()
        )
        _ = try fields.bytes(2)
        let sourceLength: Int = try fields.length() + fields.length()
        let topicLength: Int = try fields.length()
        _ = try fields.bytes(2)
        let (qos, retain): (QoS, UInt8) = (try fields.qos(), try fields.integer())
        _ = try fields.bytes(sourceLength)
        let topic: ByteBufferView = try fields.bytes(topicLength)
        let payload = ByteBuffer(bytes: try fields.bytes(Int(clamping: payloadLength)))
        let head: Publish = try Self.publish(topic: topic, properties: try fields.bytes(fields.end - fields.offset))
        var message = Message(head.topic, payload, qos: qos, retain: retain != 0)
        var properties: Properties = head.properties
        (properties.messageExpiryInterval, properties.subscriptionIdentifiers) = (nil, [])
        if !properties.isEmpty { message.properties = properties }
        return (id, message, expiresAt)
    }

    /// Validates and decodes a topic and its properties, as those of a PUBLISH packet.
    private static func publish(
        topic: some Collection<UInt8>,
        properties: ByteBufferView
    ) throws(ControlFailure) -> Publish {
        var packet = ByteBuffer()
        packet.writeInteger(UInt16(topic.count))
        packet.writeBytes(topic)
        if properties.isEmpty { packet.writeInteger(0 as UInt8) } else { packet.writeBytes(properties) }
        let frame = Frame(firstByte: 0x30, start: 0, bodyStart: 0, end: packet.readableBytes)
        let decoded: Packet
        do throws(ProtocolError) {
            decoded = try PacketDecoder.decode(frame, in: packet.readableBytesSpan, version: .v5, from: .server)
        } catch {
            throw ControlFailure("a message is invalid: \(error.message)")
        }
        guard case .publish(let publish) = decoded, publish.payload.readableBytes == 0,
            publish.properties.topicAlias == nil
        else { throw ControlFailure("the properties of a message are invalid") }
        return publish
    }

    private static func entry(_ fields: inout Fields) throws(ControlFailure) -> Entry {
        let (message, packetID, idLength): (UInt64, UInt16, Int) = (
            try fields.integer(), try fields.integer(), try fields.length()
        )
        let (qos, state): (QoS, UInt8) = (try fields.qos(), try fields.integer())
        let (flags, direction): (UInt8, UInt8) = (try fields.integer(), try fields.integer())
        guard state <= 11, direction <= 1, flags & 0xEE == 0 else {
            throw ControlFailure("a queued message has an unknown state")
        }
        let client: String = try fields.text(idLength)
        let properties: ByteBufferView = try fields.bytes(fields.end - fields.offset)
        let identifiers: [UInt32] =
            properties.isEmpty
            ? [] : try Self.publish(topic: "t".utf8, properties: properties).properties.subscriptionIdentifiers
        return Entry(
            client: client,
            message: message,
            packetID: packetID,
            qos: qos,
            state: state,
            retain: flags & 0x10 != 0,
            wasSent: flags & 0x01 != 0,
            isIncoming: direction == 0,
            subscriptionIdentifier: identifiers.first ?? 0
        )
    }

    private static func subscription(
        _ fields: inout Fields
    ) throws(ControlFailure) -> (client: String, request: Subscribe) {
        let (identifier, idLength, filterLength): (UInt32, Int, Int) = (
            try fields.integer(), try fields.length(), try fields.length()
        )
        let (qos, options): (QoS, UInt8) = (try fields.qos(), try fields.integer())
        try fields.skipPadding(before: idLength + filterLength)
        let (client, filter): (String, String) = (try fields.text(idLength), try fields.text(filterLength))
        guard TopicFilter.isValid(filter), identifier < 1 << 28 else {
            throw ControlFailure("a subscription is invalid")
        }
        let subscription = Subscription(
            filter: filter,
            maximumQoS: qos,
            noLocal: options & 0x04 != 0 && !filter.utf8.starts(with: "$share/".utf8),
            retainAsPublished: options & 0x08 != 0
        )
        var request = Subscribe(packetID: 1, subscriptions: [subscription])
        if identifier != 0 { request.properties.subscriptionIdentifiers = [identifier] }
        return (client, request)
    }

    private func client(_ fields: inout Fields) throws(ControlFailure) -> Client {
        let (expiresAt, expirySeconds): (Int64, UInt32) = (try fields.time(), try fields.integer())
        _ = try fields.bytes(2)
        let idLength: Int = try fields.length()
        let (port, userLength): (UInt16, Int) = self.format == 5 ? (0, 0) : (try fields.integer(), try fields.length())
        try fields.skipPadding(before: idLength + userLength)
        var client = Client(
            id: try fields.text(idLength),
            listenerPort: port,
            expirySeconds: expirySeconds,
            expiresAt: expiresAt
        )
        // Before 2.1, an anonymous client gets the previous chunk's name with its length byte-swapped. The result is
        // alternately that name followed by NUL and arbitrary memory, and an exact copy of it.
        var lookahead: Fields = fields
        let name: ByteBufferView = try lookahead.bytes(userLength)
        if name.contains(0) {
            client.staleUserName = String(decoding: name.prefix { $0 != 0 }, as: UTF8.self)
        } else if userLength > 0 {
            client.userName = try fields.text(userLength)
            client.mayBeAnonymous = client.userName == self.clients.last?.staleUserName
        }
        return client
    }
}

/// Reads the fields of one chunk.
private struct Fields {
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

    /// In the wrong byte order, any time of this era is a far larger number.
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
