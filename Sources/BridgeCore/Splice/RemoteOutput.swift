import DequeModule
import NIOCore

/// Bytes for the remote broker, and how many of them have been written. Positions count from the start of the splice.
struct RemoteOutput {
    /// Output is split so that the progress of a large message on a slow link is visible.
    private static let pieceBytes: Int = 32 << 10

    var buffer: ByteBuffer = ByteBuffer()
    private(set) var written: Int64 = 0
    private var taken: Int64 = 0
    private var pieceEnds: Deque<Int64> = []

    /// The position after the last packet.
    var end: Int64 { self.taken + Int64(self.buffer.readableBytes) }

    mutating func take() -> ByteBuffer? {
        let length: Int = min(self.buffer.readableBytes, Self.pieceBytes)
        guard length > 0 else { return nil }
        self.taken += Int64(length)
        self.pieceEnds.append(self.taken)
        return self.buffer.readSlice(length: length)
    }

    mutating func onWritten() {
        if let end = self.pieceEnds.popFirst() { self.written = end }
    }
}
