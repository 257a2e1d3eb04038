import DequeModule
import NIOCore

/// Bytes for the remote broker, and how many of them have been written. Positions count from the start of the splice.
struct RemoteOutput {
    /// Output is split so that the progress of a large message on a slow link is visible.
    private static let pieceBytes: Int = 32 << 10
    /// Queued messages wait while this many bytes have not reached the socket. That is one second at 128 kbit/s.
    static let unwrittenMax: Int = 16 << 10

    var buffer: ByteBuffer = ByteBuffer()
    private(set) var written: Int64 = 0
    private var taken: Int64 = 0
    private var pieceEnds: Deque<Int64> = []

    /// The position after the last packet.
    var end: Int64 { self.taken + Int64(self.buffer.readableBytes) }

    var unwritten: Int { Int(self.end - self.written) }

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
