import DunlinClusterCore
import DunlinCompression
import LocalBroker
import NIOCore

/// Turns the bytes of an incoming connection into frames, with the help of other loops if there are any.
///
/// Owned by the link loop.
struct LinkInput {
    private static let stepBytes: Int = 256 << 10

    var decoder: LinkFrameDecoder = LinkFrameDecoder(frameBytesMax: LinkProtocol.helloBytesMax)
    var matcher: ParallelMatcher?
    private var stream: LinkDecompressor?
    private var parallel: ParallelDecompressor?
    /// Bytes that are not decompressed yet.
    private var received: ByteBuffer = ByteBuffer()

    var hasUnreadBytes: Bool { self.received.readableBytes > 0 || self.decoder.buffer.readableBytes > 0 }
    var hasJobs: Bool { self.parallel?.isEmpty == false || self.matcher?.isEmpty == false }
    /// Whether the socket must not be read until other loops have finished some jobs.
    var isFull: Bool { self.parallel?.isFull == true || self.matcher?.isFull == true }

    /// - Parameter onReady: called when another loop has produced output.
    mutating func startDecompressing(workers: LinkWorkers?, onReady: @escaping () -> Void) throws(LinkError) {
        let stream = try LinkDecompressor()
        self.stream = stream
        guard let workers else { return }
        self.parallel = ParallelDecompressor(stream: stream, workers: workers, onReady: onReady)
    }

    mutating func receive(_ bytes: ByteBuffer) {
        // Free the bytes that were already read. A busy connection may always leave part of a segment, so the buffer
        // may never become empty.
        if self.received.readableBytes > 0, self.received.readerIndex > 0 {
            self.received = ByteBuffer(bytes: self.received.readableBytesView)
        }
        self.received.appendOrAdopt(bytes)
    }

    /// Passes a bounded number of bytes to the decoder.
    ///
    /// - Returns: whether another call may pass more now.
    mutating func advance() throws(LinkError) -> Bool {
        guard self.matcher?.isFull != true else { return false }
        if let parallel = self.parallel {
            return try parallel.decompress(&self.received, into: &self.decoder.buffer, outputBytesMax: Self.stepBytes)
        }
        if let stream = self.stream {
            return try stream.decompress(&self.received, into: &self.decoder.buffer, outputBytesMax: Self.stepBytes)
        }
        self.decoder.buffer.writeBuffer(&self.received)
        return false
    }

    mutating func nextFrame() throws(LinkError) -> LinkFrame? {
        guard let matcher = self.matcher else { return try self.decoder.next() }
        return try matcher.next(from: &self.decoder)
    }

    /// Makes all received frames available without waiting for other loops.
    func stopOffloading() {
        self.parallel?.stopOffloading()
        self.matcher?.stopOffloading()
    }
}

@available(*, unavailable)
extension LinkInput: Sendable {}
