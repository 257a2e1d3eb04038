import NIOCore

/// Keeps an incomplete packet between reads, and discards the remainder of an oversize one.
struct SpliceInput {
    private var tail: ByteBuffer?
    private var bytesToSkip: Int = 0

    /// Whether a packet is arriving that may delay the following ones for a long time.
    var isInLargePacket: Bool { self.bytesToSkip > 0 || (self.tail?.readableBytes ?? 0) > 16 << 10 }

    /// Returns the bytes to parse, which begin with a packet. The caller must then call `keep`.
    mutating func join(_ new: ByteBuffer) -> ByteBuffer {
        if var joined = self.tail.take() {
            joined.writeImmutableBuffer(new)
            return joined
        }
        var rest: ByteBuffer = new
        let skipped: Int = min(self.bytesToSkip, rest.readableBytes)
        rest.moveReaderIndex(forwardBy: skipped)
        self.bytesToSkip -= skipped
        return rest
    }

    /// - Parameter offset: where the next packet begins, which may be beyond the buffer.
    mutating func keep(_ buffer: ByteBuffer, from offset: Int) {
        if offset >= buffer.readableBytes {
            self.bytesToSkip += offset - buffer.readableBytes
        } else if offset == 0 {
            self.tail = buffer
        } else {
            var rest: ByteBuffer = ByteBuffer()
            rest.writeRange(offset..<buffer.readableBytes, of: buffer.readableBytesSpan)
            self.tail = rest
        }
    }
}
