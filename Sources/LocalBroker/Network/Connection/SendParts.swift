import NIOCore
import Protocol

/// The front of a `SendBuffer`, up to its last message with a `SharedPayload`. Such a message is sent in pieces, from a
/// reference and an offset. The type does no I/O.
///
/// Owned by the shard's event loop.
final class SendParts {
    /// Either the header and payload of one PUBLISH, or the packets between two of them.
    private struct Part {
        var bytes: ByteBuffer
        var payload: SharedPayload?
        var sentPayloadBytes: Int = 0
        /// The unsent part of a long topic, which belongs after `bytesBeforeTopic` of `bytes`. It points into the
        /// storage that `payload` keeps alive.
        var topic: UnsafeRawBufferPointer = UnsafeRawBufferPointer(start: nil, count: 0)
        var bytesBeforeTopic: Int = 0
        /// How many bytes at the beginning belong to a packet that was sent in part.
        var head: Int = 0
        /// Whether the PUBLISH may be dropped before it is begun.
        var isDispensable: Bool = false

        /// Valid while the part exists.
        var unsentPayload: UnsafeRawBufferPointer {
            self.payload.map { UnsafeRawBufferPointer(rebasing: $0.bytes[self.sentPayloadBytes...]) }
                ?? UnsafeRawBufferPointer(start: nil, count: 0)
        }
        var count: Int { self.bytes.readableBytes + self.topic.count + self.unsentPayload.count }

        mutating func removeFirst(_ count: Int) {
            self.head =
                self.payload == nil
                ? PacketShedding.packetStart(in: self.bytes, head: self.head, atOrAfter: count) - count
                : self.count - count
            let ofTopic: Int = min(max(0, count - self.bytesBeforeTopic), self.topic.count)
            let inline: Int = min(count - ofTopic, self.bytes.readableBytes)
            self.bytesBeforeTopic = max(0, self.bytesBeforeTopic - count)
            self.topic = UnsafeRawBufferPointer(rebasing: self.topic[ofTopic...])
            self.bytes.moveReaderIndex(forwardBy: inline)
            self.sentPayloadBytes += count - ofTopic - inline
        }
    }

    /// The most parts in one write.
    private static let gatheredMax: Int = 32
    /// A shorter topic is copied into the header.
    private static let sharedTopicBytesMin: Int = 256

    private var parts: CircularBuffer<Part> = CircularBuffer(initialCapacity: 2)
    /// The number of unsent bytes.
    private(set) var count: Int = 0

    /// How many bytes at the beginning belong to a packet that was sent in part.
    var head: Int { self.parts.first?.head ?? 0 }

    /// - Parameter head: how many bytes at the beginning belong to a packet that was sent in part.
    func append(packets: ByteBuffer, head: Int) {
        self.parts.append(Part(bytes: packets, head: head))
        self.count += packets.readableBytes
    }

    /// Appends a PUBLISH that refers to those parts of the message that `owner` holds.
    func append(_ message: MessageView, _ header: PublishHeader, owner: SharedPayload) {
        let sharesProperties: Bool =
            header.version == .v5 && owner.contains(message.properties)
            && message.properties.baseAddress?.advanced(by: message.properties.count) == message.payload.baseAddress
        let sharedProperties: Int = sharesProperties ? message.properties.count : 0
        var part: Part = Part(bytes: ByteBuffer(), payload: owner.suffix(sharedProperties + message.payload.count))
        header.encode(
            topic: message.topic,
            properties: UnsafeRawBufferPointer(rebasing: message.properties[sharedProperties...]),
            payload: UnsafeRawBufferPointer(start: nil, count: 0),
            followedBy: (properties: sharedProperties, payload: message.payload.count),
            into: &part.bytes
        )
        // The topic follows the first byte, the remaining length and its own length.
        if message.topic.count >= Self.sharedTopicBytesMin, owner.contains(message.topic),
            let length = part.bytes.withUnsafeReadableBytes({ MessageRecord.readInteger($0, at: 1) })
        {
            let packet: ByteBufferView = part.bytes.readableBytesView
            (part.topic, part.bytesBeforeTopic) = (message.topic, 1 + length.size + 2)
            part.bytes = ByteBuffer(bytes: packet.prefix(part.bytesBeforeTopic))
            part.bytes.writeBytes(packet.dropFirst(part.bytesBeforeTopic + message.topic.count))
        }
        // A message that sets a topic alias must arrive, because later ones may use the alias.
        part.isDispensable = header.qos == .atMostOnce && (header.topicAlias == 0 || message.topic.isEmpty)
        self.parts.append(part)
        self.count += part.count
    }

    /// Calls `body` with the next bytes. The pointers are valid only during the call.
    func withFirst<Result>(_ count: Int, _ body: ([UnsafeRawBufferPointer]) -> Result) -> Result {
        var pieces: [UnsafeRawBufferPointer] = []
        var remaining: Int = count
        func gather(from index: Int) -> Result {
            guard remaining > 0, index < min(self.parts.count, Self.gatheredMax) else { return body(pieces) }
            let part: Part = self.parts[offset: index]
            return part.bytes.withUnsafeReadableBytes { bytes in
                let before = UnsafeRawBufferPointer(rebasing: bytes[..<part.bytesBeforeTopic])
                let after = UnsafeRawBufferPointer(rebasing: bytes[part.bytesBeforeTopic...])
                for piece in [before, part.topic, after, part.unsentPayload] where remaining > 0 && !piece.isEmpty {
                    pieces.append(UnsafeRawBufferPointer(rebasing: piece.prefix(remaining)))
                    remaining -= min(remaining, piece.count)
                }
                return gather(from: index + 1)
            }
        }
        return gather(from: 0)
    }

    func removeFirst(_ count: Int) {
        self.count -= count
        var remaining: Int = count
        while remaining > 0, let size: Int = self.parts.first?.count {
            guard remaining >= size else { return self.parts[offset: 0].removeFirst(remaining) }
            self.parts.removeFirst()
            remaining -= size
        }
    }

    /// Removes and returns the next bytes of the first part. A piece ends with its part, so that the last packet gets a
    /// TLS record of its own: see `Connection.writeAllButLastPacket`.
    func takePiece(bytesMax: Int) -> ByteBuffer {
        let count: Int = min(bytesMax, self.parts.first?.count ?? 0)
        var piece: ByteBuffer = ByteBufferAllocator().buffer(capacity: count)
        self.withFirst(count) { for bytes in $0 { piece.writeBytes(bytes) } }
        self.removeFirst(count)
        return piece
    }

    /// Drops QoS 0 messages, oldest first, until at most `keepBytes` remain or there are no more QoS 0 messages.
    ///
    /// - Returns: how many were dropped.
    func shed(keepBytes: Int, version: ProtocolVersion) -> Int {
        var dropped: Int = 0
        var kept: [Part] = []
        while self.count > keepBytes, var part: Part = self.parts.popFirst() {
            let size: Int = part.count
            if part.payload == nil {
                let keep: Int = max(0, size - (self.count - keepBytes))
                dropped += PacketShedding.shed(&part.bytes, head: part.head, version: version, keepBytes: keep)
            } else if part.isDispensable, part.head == 0 {
                part = Part(bytes: ByteBuffer())
                dropped += 1
            }
            self.count -= size - part.count
            if part.count > 0 { kept.append(part) }
        }
        for part in kept.reversed() { self.parts.prepend(part) }
        return dropped
    }
}

@available(*, unavailable)
extension SendParts: Sendable {}
