import DunlinClusterCore
import DunlinCompression
import LocalBroker
import NIOCore

/// Decompresses a connection's segments on all loops, and the streams between them on the link loop.
///
/// Owned by the link loop.
final class ParallelDecompressor {
    private let stream: LinkDecompressor
    private let jobs: OrderedJobs<Result<ByteBuffer, LinkError>>

    /// - Parameter onReady: called when `decompress` has more output.
    init(stream: LinkDecompressor, workers: LinkWorkers, onReady: @escaping () -> Void) {
        self.stream = stream
        self.jobs = OrderedJobs(workers: workers, onReady: onReady)
    }

    var isEmpty: Bool { self.jobs.isEmpty }
    var isFull: Bool { self.jobs.isFull }

    /// Like `LinkDecompressor.decompress`, but leaves an incomplete segment in `input`.
    ///
    /// - Returns: whether another call may yield more output now.
    func decompress(
        _ input: inout ByteBuffer,
        into output: inout ByteBuffer,
        outputBytesMax: Int
    ) throws(LinkError) -> Bool {
        while !self.jobs.isFull, input.readableBytes > 0 || self.stream.mayHoldOutput {
            let prefix: ZstdSegmentCodec.Prefix =
                self.stream.isBetweenFrames ? ZstdSegmentCodec.prefix(of: input) : .stream
            if prefix == .incomplete { break }
            if case .segment(let length, let bytes) = prefix, let segment = input.readSlice(length: length) {
                self.jobs.submit(bytes: max(bytes, length)) { $0.codec.decompress(segment, bytes: bytes) }
            } else if self.jobs.isEmpty {
                return try self.stream.decompress(&input, into: &output, outputBytesMax: outputBytesMax)
            } else {
                var part: ByteBuffer = ByteBuffer()
                _ = try self.stream.decompress(&input, into: &part, outputBytesMax: outputBytesMax)
                if part.readableBytes > 0 { self.jobs.append(.success(part), bytes: part.capacity) }
            }
        }
        guard let result = self.jobs.next() else { return false }
        output.appendOrAdopt(try result.get())
        return true
    }

    func stopOffloading() {
        self.jobs.stopOffloading()
    }
}

@available(*, unavailable)
extension ParallelDecompressor: Sendable {}
