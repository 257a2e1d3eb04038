import NIOCore
import Protocol

/// Local PUBLISH packets that wait for their turn, in order.
struct HeldMessages {
    private(set) var packets: ByteBuffer = ByteBuffer()

    var byteCount: Int { self.packets.readableBytes }
    var isEmpty: Bool { self.packets.readableBytes == 0 }

    mutating func append(_ frame: Frame, in bytes: RawSpan) {
        self.packets.writeRange(frame.start..<frame.end, of: bytes)
    }

    mutating func prepend(_ older: ByteBuffer) {
        var joined: ByteBuffer = older
        joined.writeImmutableBuffer(self.packets)
        self.packets = joined
    }

    mutating func removeFirst(bytes: Int) {
        self.packets.moveReaderIndex(forwardBy: bytes)
        self.packets.reclaimReadBytes()
    }
}
