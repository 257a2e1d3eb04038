import DunlinClusterCore
import DunlinCompression
import NIOCore

/// Encodes the frames of one connection, compresses them if agreed, and gathers them into few writes.
///
/// Owned by the link loop.
final class LinkOutput {
    /// Gathered bytes are written once they reach this size, so that the channel's writability stays accurate.
    private static let gatherBytes = 64 << 10
    /// Uncompressed records longer than this are written as they are, instead of being copied.
    private static let copyBytesMax = 16 << 10

    private let channel: any Channel
    private let compressor: LinkCompressor?
    /// Wraps `compressor` if other loops can help.
    private var parallel: ParallelCompressor?
    private var gathered = ByteBuffer()
    private var scratch = ByteBuffer()
    private var isCompressorFull = false
    private var isFlushNeeded = false
    private(set) var bytesRaw: UInt64 = 0
    private(set) var bytesSent: UInt64 = 0

    init(channel: any Channel, compressor: LinkCompressor?) {
        self.channel = channel
        self.compressor = compressor
    }

    /// Lets other loops compress.
    func offload(to workers: LinkWorkers?, for link: any LinkInitiator) {
        guard let workers, let compressor = self.compressor else { return }
        self.parallel = ParallelCompressor(stream: compressor, workers: workers) { [weak self, weak link] in
            guard let self, let link else { return }
            self.onCompressed(link)
        }
    }

    private func onCompressed(_ link: any LinkInitiator) {
        let wasFull: Bool = self.parallel?.isFull == true
        do throws(LinkError) {
            try self.parallel?.collect(into: &self.gathered)
        } catch {
            return link.fail(error)
        }
        self.flushChannel()
        if wasFull { link.drain() }
    }

    var isWritable: Bool { self.channel.isWritable && self.parallel?.isFull != true }

    func send(_ frame: LinkFrame) throws(LinkError) {
        // The connection may be closed right after the next flush.
        if case .close = frame { self.parallel?.stopOffloading() }
        self.scratch.clear()
        frame.encode(into: &self.scratch)
        try self.append(self.scratch)
    }

    /// Sends messages. Their records go straight into the compressor.
    func send(_ batch: RecordBatch) throws(LinkError) {
        self.scratch.clear()
        LinkFrame.encodePublishHeader(batch, into: &self.scratch)
        try self.append(self.scratch)
        try self.append(batch.records)
    }

    private func append(_ bytes: ByteBuffer) throws(LinkError) {
        self.bytesRaw += UInt64(bytes.readableBytes)
        if let parallel = self.parallel {
            try parallel.compress(bytes, into: &self.gathered)
        } else if let compressor = self.compressor {
            try compressor.compress(bytes, flush: false, into: &self.gathered)
            self.isCompressorFull = true
        } else if bytes.readableBytes > Self.copyBytesMax {
            self.writeGathered()
            self.write(bytes)
        } else {
            self.gathered.writeImmutableBuffer(bytes)
        }
        if self.gathered.readableBytes >= Self.gatherBytes { self.writeGathered() }
    }

    /// Sends everything gathered so far. Bytes that other loops are compressing follow when they are ready.
    func flush() throws(LinkError) {
        if let compressor = self.compressor, self.isCompressorFull {
            self.isCompressorFull = false
            try compressor.compress(ByteBuffer(), flush: true, into: &self.gathered)
        }
        try self.parallel?.flush(into: &self.gathered)
        self.flushChannel()
    }

    private func flushChannel() {
        self.writeGathered()
        guard self.isFlushNeeded else { return }
        self.isFlushNeeded = false
        self.channel.flush()
    }

    private func writeGathered() {
        guard self.gathered.readableBytes > 0 else { return }
        self.write(self.gathered)
        self.gathered = ByteBuffer()
    }

    private func write(_ bytes: ByteBuffer) {
        self.bytesSent += UInt64(bytes.readableBytes)
        self.isFlushNeeded = true
        self.channel.write(bytes, promise: nil)
    }
}

@available(*, unavailable)
extension LinkOutput: Sendable {}
