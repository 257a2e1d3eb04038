import DunlinControl
import NIOCore
import Protocol

/// The records of a `mosquitto.db` in format 5 (mosquitto 1.6.0 to 1.6.9) or 6. Older formats are converted first.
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
        /// The user name of an earlier client, which mosquitto has wrongly saved for this anonymous client.
        fileprivate var staleUserName: String?
        /// Whether `userName` may also have been copied from an earlier client, so that this client is in fact
        /// anonymous.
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

    enum Chunk: UInt32 {
        case configuration = 1
        case message, entry, retained, subscription, client
    }

    private static let magic: [UInt8] = [0x00, 0xB5, 0x00] + Array("mosquitto db".utf8)
    static let headerBytes: Int = 23

    let format: UInt32
    private let file: ByteBuffer
    /// The offset of each message's chunk, by its ID. Messages are decoded again when they are needed, to save memory.
    private(set) var messages: [UInt64: Int] = [:]
    private(set) var clients: [Client] = []
    private(set) var entries: [Entry] = []
    private(set) var subscriptions: [(client: String, request: Subscribe)] = []
    private(set) var retained: [UInt64] = []
    private(set) var invalidResponseTopics: Int = 0

    /// Validates the whole file.
    init(_ file: ByteBuffer) throws(ControlFailure) {
        guard file.readableBytesView.starts(with: Self.magic), let format: UInt32 = file.getInteger(at: 19) else {
            throw ControlFailure(Self.description(ofUnknown: file))
        }
        guard (3...6).contains(format) else {
            throw ControlFailure("it has database format \(format), but only 3 to 6 are supported")
        }
        self.format = format
        self.file = format < 5 ? try LegacyMosquittoFile.converted(file, format: format) : file
        var offset: Int = Self.headerBytes
        repeat {
            do throws(ControlFailure) {
                var (chunk, fields): (Chunk, ChunkFields) = try self.chunk(at: offset)
                guard (chunk == .configuration) == (offset == Self.headerBytes) else {
                    throw ControlFailure("a chunk is out of place")
                }
                try self.add(chunk, &fields, at: offset)
                offset = fields.end
            } catch {
                throw ControlFailure("it is damaged\(format < 5 ? "" : " at byte \(offset)"): \(error)")
            }
        } while offset < self.file.writerIndex
    }

    private static func description(ofUnknown file: ByteBuffer) -> String {
        if file.readableBytes == 0 { return "it is empty" }
        if file.readableBytesView.starts(with: "SQLite format".utf8) {
            return "it is an SQLite database, not a mosquitto.db"
        }
        return file.readableBytesView.starts(with: Self.magic)
            ? "it ends within its header" : "it is not a mosquitto.db"
    }

    private func chunk(at offset: Int) throws(ControlFailure) -> (Chunk, ChunkFields) {
        var fields = ChunkFields(file: self.file, offset: offset, end: self.file.writerIndex)
        let (type, length): (UInt32, UInt32) = (try fields.integer(), try fields.integer())
        guard let chunk = Chunk(rawValue: type) else { throw ControlFailure("chunk type \(type) is unknown") }
        guard length <= fields.end - fields.offset else { throw ControlFailure("the file ends within a chunk") }
        fields.end = fields.offset + Int(length)
        return (chunk, fields)
    }

    private mutating func add(_ chunk: Chunk, _ fields: inout ChunkFields, at offset: Int) throws(ControlFailure) {
        switch chunk {
        case .configuration:
            _ = try fields.bytes(9)
            guard try fields.integer() as UInt8 == 8 else { throw ControlFailure("message IDs do not have 8 bytes") }
        case .message:
            var isCorrected: Bool = false
            let id: UInt64 = try self.message(at: offset) { isCorrected = true }.id
            if isCorrected { self.invalidResponseTopics += 1 }
            guard self.messages.updateValue(offset, forKey: id) == nil else {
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
    func message(
        at offset: Int,
        onCorrected: () -> Void = {}
    ) throws(ControlFailure) -> (id: UInt64, message: Message, expiresAt: Int64) {
        var fields: ChunkFields = try self.chunk(at: offset).1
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
        // Malformed properties are reported when they are decoded.
        let corrected: ByteBufferView? = try? Self.withoutInvalidResponseTopic(fields)
        if corrected != nil { onCorrected() }
        let saved: ByteBufferView = try fields.bytes(fields.end - fields.offset)
        let head: Publish = try Self.publish(topic: topic, properties: corrected ?? saved)
        var message = Message(head.topic, payload, qos: qos, retain: retain != 0)
        var properties: Properties = head.properties
        (properties.messageExpiryInterval, properties.subscriptionIdentifiers) = (nil, [])
        if !properties.isEmpty { message.properties = properties }
        return (id, message, expiresAt)
    }

    /// The client ID of a message's publisher.
    func publisher(ofMessageAt offset: Int) throws(ControlFailure) -> String {
        var fields: ChunkFields = try self.chunk(at: offset).1
        _ = try fields.bytes(22)
        let length: Int = try fields.length()
        _ = try fields.bytes(8)
        return String(decoding: try fields.bytes(length), as: UTF8.self)
    }

    /// Removes a Response Topic that is empty or has wildcards, which mosquitto accepts. Returns nil if the properties
    /// contain no such topic.
    private static func withoutInvalidResponseTopic(_ properties: ChunkFields) throws(ControlFailure) -> ByteBufferView?
    {
        var fields: ChunkFields = properties
        while fields.offset < fields.end, try fields.integer() as UInt8 >= 0x80 {}
        let first: Int = fields.offset
        while fields.offset < fields.end {
            let (start, kind): (Int, UInt8) = (fields.offset, try fields.integer())
            // 0x01 is Payload Format Indicator, 0x02 is Message Expiry Interval, and 0x26 is User Property, which has
            // two strings. Any other property has one length-prefixed value.
            if kind == 0x26 { _ = try fields.bytes(fields.length()) }
            let value: ByteBufferView = try fields.bytes(kind == 0x01 ? 1 : kind == 0x02 ? 4 : fields.length())
            guard kind == 0x08, !TopicName.isValid(String(decoding: value, as: UTF8.self)) else { continue }
            let all: ByteBufferView = fields.file.readableBytesView
            let rest: [UInt8] = Array(all[first..<start]) + all[fields.offset..<fields.end]
            var result = ByteBuffer()
            for part in sequence(first: rest.count, next: { $0 < 0x80 ? nil : $0 >> 7 }) {
                result.writeInteger(UInt8(part & 0x7F) | (part < 0x80 ? 0 : 0x80))
            }
            result.writeBytes(rest)
            return result.readableBytesView
        }
        return nil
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

    private static func entry(_ fields: inout ChunkFields) throws(ControlFailure) -> Entry {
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
        _ fields: inout ChunkFields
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

    private func client(_ fields: inout ChunkFields) throws(ControlFailure) -> Client {
        let (expiresAt, expirySeconds): (Int64, UInt32) = (try fields.time(), try fields.integer())
        _ = try fields.bytes(2)
        let idLength: Int = try fields.length()
        let (port, userLength): (UInt16, Int) = self.format <= 5 ? (0, 0) : (try fields.integer(), try fields.length())
        try fields.skipPadding(before: idLength + userLength)
        var client = Client(
            id: try fields.text(idLength),
            listenerPort: port,
            expirySeconds: expirySeconds,
            expiresAt: expiresAt
        )
        // Before 2.1, mosquitto saves an anonymous client with the previous chunk's user name, and swaps the bytes of
        // that name's length. Consecutive anonymous clients therefore alternate between that name followed by NUL and
        // arbitrary memory, and an exact copy of the name.
        var lookahead: ChunkFields = fields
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
