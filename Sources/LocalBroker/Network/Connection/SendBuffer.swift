import NIOCore
import Protocol

/// The bytes that wait to be written to a client. Those that the socket does not take stay here, where they count
/// towards the client's limits.
///
/// Packets are normally encoded into one buffer. A message with a large payload moves that buffer's contents to
/// `parts`, and follows them there. The buffer is written only once no parts are left.
struct SendBuffer {
    /// Nil instead of empty.
    private(set) var parts: SendParts?
    private var bytes = ByteBuffer()
    /// How many bytes at the beginning of `bytes` belong to a packet that was sent in part.
    private var head: Int = 0
    /// Where a packet begins, usually the last one. A search for the last packet starts here.
    private(set) var recentStart: Int = 0
    /// The size of the piece that NIO holds because the socket did not take all of the last write; otherwise 0. Nothing
    /// may overtake the piece.
    var pieceCount: Int = 0
    var isChannelWritable: Bool = true
    /// Whether the socket has the limit `DirectSocket.sharedUnsentBytesMax`.
    var hasLowUnsentLimit: Bool = false
    /// Whether a socket behind TLS or WebSocket has reached that limit, and how often it is polled then.
    var awaitsSocket: Bool = false
    var pollMilliseconds: UInt16 = 1

    var isWritable: Bool { self.pieceCount == 0 && self.isChannelWritable && !self.awaitsSocket }
    @inline(__always)
    var count: Int { self.bytes.readableBytes &+ (self.parts?.count ?? 0) }
    /// How many bytes at the beginning belong to a packet that was sent in part.
    var unfinishedCount: Int { self.parts?.head ?? self.head }

    @inline(__always)
    mutating func append(from pool: @autoclosure () -> BufferPool, _ body: (inout ByteBuffer) -> Void) {
        if self.bytes.capacity == 0 {
            // A client that does not keep up gets a buffer that can grow without being copied. Otherwise one message to
            // a thousand such clients would copy a thousand buffers.
            self.bytes =
                self.isWritable ? pool().take() : ByteBufferAllocator().buffer(capacity: ProcessMemory.largeBlockBytes)
        }
        self.recentStart = self.bytes.readableBytes
        body(&self.bytes)
    }

    /// - Returns: false if the message has no `SharedPayload`, and must be copied instead.
    @inline(never)
    mutating func appendShared(_ message: MessageView, _ header: PublishHeader) -> Bool {
        guard let owner: SharedPayload = message.sharedPayload else { return false }
        let parts: SendParts = self.parts ?? SendParts()
        self.parts = parts
        let packets: ByteBuffer = self.take()
        if packets.readableBytes > 0 {
            // A short run of packets must not keep a buffer that was meant to grow.
            let isSparse: Bool = packets.readableBytes < packets.storageCapacity / 4
            parts.append(packets: isSparse ? ByteBuffer(bytes: packets.readableBytesView) : packets, head: self.head)
        }
        self.onFullyWritten()
        parts.append(message, header, owner: owner)
        return true
    }

    /// Must follow any removal from `parts`.
    mutating func releaseEmptyParts() {
        if self.parts?.count == 0 { self.parts = nil }
    }

    mutating func removeAll() {
        (self.parts, self.bytes) = (nil, ByteBuffer())
    }

    mutating func removeLast(_ count: Int) {
        self.bytes.moveWriterIndex(to: self.bytes.writerIndex - count)
        self.recentStart = self.head
    }

    mutating func prepareToGrow() {
        guard self.parts == nil, self.bytes.storageCapacity < ProcessMemory.largeBlockBytes else { return }
        self.bytes.reserveCapacity(ProcessMemory.largeBlockBytes)
    }

    /// Removes all bytes after `parts`. If they are written, `onFullyWritten` or `keepRest` must follow.
    mutating func take() -> ByteBuffer { exchange(&self.bytes, with: ByteBuffer()) }

    mutating func onFullyWritten() { (self.head, self.recentStart) = (0, 0) }

    /// Copies a piece out of the buffer that `take` returned, and takes back the bytes after it, so that the buffer can
    /// continue to grow in place.
    ///
    /// - Parameter range: may extend beyond the buffer. The bytes before it have been written.
    mutating func keepRest(of buffer: inout ByteBuffer, afterPiece range: Range<Int>) -> ByteBuffer {
        let end: Int = min(range.upperBound, buffer.readableBytes)
        // The bytes are copied before the closure returns.
        let piece: ByteBuffer = buffer.withUnsafeReadableBytes { ByteBuffer(bytes: $0[range.lowerBound..<end]) }
        guard end < buffer.readableBytes else {
            self.onFullyWritten()
            return piece
        }
        self.head = PacketShedding.packetStart(in: buffer, head: self.head, atOrAfter: end) - end
        self.recentStart = self.head
        buffer.moveReaderIndex(forwardBy: end)
        if buffer.readerIndex > buffer.readableBytes { buffer.discardReadBytes() }
        self.bytes = exchange(&buffer, with: ByteBuffer())
        return piece
    }

    /// Drops QoS 0 messages, oldest first, until at most `keepBytes` remain or there are no more QoS 0 messages.
    ///
    /// - Returns: how many were dropped.
    mutating func shed(keepBytes: Int, version: ProtocolVersion) -> Int {
        let earlier: Int =
            self.parts?.shed(keepBytes: max(0, keepBytes - self.bytes.readableBytes), version: version) ?? 0
        self.releaseEmptyParts()
        let keep: Int = max(0, keepBytes - (self.parts?.count ?? 0))
        let count: Int = PacketShedding.shed(&self.bytes, head: self.head, version: version, keepBytes: keep)
        self.recentStart = self.head
        if count > 0 { PacketShedding.releaseMemory(&self.bytes) }
        return earlier + count
    }
}
