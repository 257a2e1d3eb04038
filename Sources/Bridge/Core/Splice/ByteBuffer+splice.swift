import NIOCore

extension ByteBuffer {
    /// Keeps a buffer that is used as a queue from growing, and releases the memory of a burst.
    mutating func reclaimReadBytes() {
        guard self.readerIndex > 0 else { return }
        if self.readableBytes > 0 {
            if self.readerIndex > Swift.max(self.readableBytes, 4096) { self.discardReadBytes() }
        } else if self.capacity > 128 << 10 {
            self = ByteBuffer()
        } else {
            self.clear()
        }
    }

    mutating func writeRange(_ range: Range<Int>, of bytes: RawSpan) {
        // The pointer is only used for one copy of a checked range.
        bytes.extracting(range).withUnsafeBytes { _ = self.writeBytes($0) }
    }
}
