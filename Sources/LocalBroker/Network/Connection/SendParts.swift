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
        /// How many bytes at the beginning belong to a packet that was sent in part.
        var head: Int = 0
        /// Whether the PUBLISH may be dropped before it is begun.
        var isDispensable: Bool = false

        /// Valid while the part exists.
        var unsentPayload: UnsafeRawBufferPointer {
            self.payload.map { UnsafeRawBufferPointer(rebasing: $0.bytes[self.sentPayloadBytes...]) }
                ?? UnsafeRawBufferPointer(start: nil, count: 0)
        }
        var count: Int { self.bytes.readableBytes + self.unsentPayload.count }

        mutating func removeFirst(_ count: Int) {
            self.head =
                self.payload == nil
                ? PacketShedding.packetStart(in: self.bytes, head: self.head, atOrAfter: count) - count
                : self.count - count
            let inline: Int = min(count, self.bytes.readableBytes)
            self.bytes.moveReaderIndex(forwardBy: inline)
            self.sentPayloadBytes += count - inline
        }
    }

    /// The most parts in one write.
    private static let gatheredMax: Int = 32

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

    func append(header: ByteBuffer, payload: SharedPayload, isDispensable: Bool) {
        self.parts.append(Part(bytes: header, payload: payload, isDispensable: isDispensable))
        self.count += header.readableBytes + payload.count
    }

    /// Calls `body` with the next bytes. The pointers are valid only during the call.
    func withFirst<Result>(_ count: Int, _ body: ([UnsafeRawBufferPointer]) -> Result) -> Result {
        var pieces: [UnsafeRawBufferPointer] = []
        var remaining: Int = count
        func gather(from index: Int) -> Result {
            guard remaining > 0, index < min(self.parts.count, Self.gatheredMax) else { return body(pieces) }
            let part: Part = self.parts[offset: index]
            return part.bytes.withUnsafeReadableBytes { bytes in
                for piece in [bytes, part.unsentPayload] where remaining > 0 && !piece.isEmpty {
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
