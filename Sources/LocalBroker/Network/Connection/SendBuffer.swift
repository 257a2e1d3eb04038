import NIOCore
import Protocol

/// The bytes that wait to be written to a client. Those that the socket does not take stay here, where they count
/// towards the client's limits.
struct SendBuffer {
    private var bytes = ByteBuffer()
    /// How many bytes at the beginning belong to a packet that was sent in part.
    private(set) var head: Int = 0
    /// Where a packet begins, usually the last one. A search for the last packet starts here.
    private(set) var recentStart: Int = 0
    /// The size of the piece that NIO holds because the socket did not take all of the last write; otherwise 0. Nothing
    /// may overtake the piece.
    var pieceCount: Int = 0
    var isChannelWritable: Bool = true

    var isWritable: Bool { self.pieceCount == 0 && self.isChannelWritable }
    var count: Int { self.bytes.readableBytes }

    @inline(__always)
    mutating func append(from pool: @autoclosure () -> BufferPool, _ body: (inout ByteBuffer) -> Void) {
        if self.bytes.storageCapacity == 0 {
            // A client that does not keep up gets a buffer that can grow without being copied. Otherwise one message to
            // a thousand such clients would copy a thousand buffers.
            self.bytes =
                self.isWritable ? pool().take() : ByteBufferAllocator().buffer(capacity: ProcessMemory.largeBlockBytes)
        }
        self.recentStart = self.bytes.readableBytes
        body(&self.bytes)
    }

    mutating func removeLast(_ count: Int) {
        self.bytes.moveWriterIndex(to: self.bytes.writerIndex - count)
        self.recentStart = self.head
    }

    mutating func prepareToGrow() {
        guard self.bytes.storageCapacity < ProcessMemory.largeBlockBytes else { return }
        self.bytes.reserveCapacity(ProcessMemory.largeBlockBytes)
    }

    /// Removes all bytes. If they are written, `onFullyWritten` or `keepRest` must follow.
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
        let count: Int = PacketShedding.shed(&self.bytes, head: self.head, version: version, keepBytes: keepBytes)
        self.recentStart = self.head
        if count > 0 { PacketShedding.releaseMemory(&self.bytes) }
        return count
    }
}
