import DunlinClusterCore
import DunlinCompression
import LocalBroker
import NIOCore

/// Compresses a connection's bytes: as segments on all loops while it is busy, and otherwise as a stream on the link
/// loop.
///
/// Owned by the link loop.
final class ParallelCompressor {
    /// Small enough that the output buffer of an incompressible segment does not exceed 64 KiB.
    private static let segmentBytes: Int = 63 << 10

    private let stream: LinkCompressor
    private let loop: any EventLoop
    private let jobs: OrderedJobs<Result<ByteBuffer, LinkError>>
    private var policy: SegmentPolicy
    private var input: ByteBuffer = ByteBuffer()
    private var isStreamOpen: Bool = false

    /// - Parameter onReady: called when `collect` has more output.
    init(stream: LinkCompressor, workers: LinkWorkers, onReady: @escaping () -> Void) {
        self.stream = stream
        self.loop = workers.loop
        self.jobs = OrderedJobs(workers: workers, onReady: onReady)
        self.policy = SegmentPolicy(workers.limits)
    }

    var isFull: Bool { self.jobs.isFull }

    /// Adds bytes, and appends any output that is ready to `output`.
    func compress(_ bytes: ByteBuffer, into output: inout ByteBuffer) throws(LinkError) {
        var rest: ByteBuffer = bytes
        while let part = rest.readSlice(length: Self.segmentBytes - self.input.readableBytes) {
            self.input.appendOrAdopt(part)
            try self.flush(into: &output)
        }
        self.input.writeImmutableBuffer(rest)
    }

    /// Starts compressing all bytes that were added, and appends any output that is ready to `output`.
    func flush(into output: inout ByteBuffer) throws(LinkError) {
        let count: Int = self.input.readableBytes
        if count > 0, self.policy.isSegment(bytes: count, now: self.loop.now) {
            try self.submitSegment()
        } else if count > 0 {
            try self.continueStream(into: &output)
        }
        try self.collect(into: &output)
    }

    func collect(into output: inout ByteBuffer) throws(LinkError) {
        while let result = self.jobs.next() { output.writeImmutableBuffer(try result.get()) }
    }

    func stopOffloading() {
        self.jobs.stopOffloading()
    }

    private func submitSegment() throws(LinkError) {
        if exchange(&self.isStreamOpen, with: false) { self.jobs.append(.success(try self.stream.end()), bytes: 0) }
        let segment: ByteBuffer = exchange(&self.input, with: ByteBuffer())
        let level: Int32 = self.stream.level
        self.jobs.submit(bytes: segment.readableBytes) { $0.codec.compress(segment, level: level) }
    }

    private func continueStream(into output: inout ByteBuffer) throws(LinkError) {
        // The input may be a slice of a large message, whose whole capacity `clear()` would allocate and keep.
        defer { self.input.clear(minimumCapacity: 0) }
        self.isStreamOpen = true
        guard !self.jobs.isEmpty else { return try self.stream.compress(self.input, flush: true, into: &output) }
        var compressed: ByteBuffer = ByteBuffer()
        try self.stream.compress(self.input, flush: true, into: &compressed)
        self.jobs.append(.success(compressed), bytes: self.input.readableBytes)
    }
}

@available(*, unavailable)
extension ParallelCompressor: Sendable {}
