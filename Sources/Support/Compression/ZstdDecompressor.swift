import CZstd
package import NIOCore

/// The receiving end of a zstd stream that lasts as long as its connection. A few hostile bytes can expand to
/// gigabytes, so the window is bounded, and the caller bounds the output of each call.
///
/// Owned by its connection's event loop.
package final class ZstdDecompressor<Failure: CompressionFailure> {
    private let context: OpaquePointer
    /// The output buffer was full, so the library may have more. It must be called again, even without new input.
    package private(set) var mayHoldOutput = false
    /// The next input byte starts a zstd frame.
    package private(set) var isBetweenFrames: Bool = true

    /// - Parameter windowLogMax: the largest window that the sender may ask for, as a power of two.
    package init(windowLogMax: Int32) throws(Failure) {
        guard let context = ZSTD_createDCtx() else {
            throw Failure(compressionProblem: "cannot allocate a zstd context")
        }
        self.context = context
        guard ZSTD_isError(ZSTD_DCtx_setParameter(context, ZSTD_d_windowLogMax, windowLogMax)) == 0 else {
            throw Failure(compressionProblem: "zstd rejected the window limit")
        }
    }

    deinit {
        ZSTD_freeDCtx(self.context)
    }

    /// Decompresses `input` into `output` until the input is used up, a zstd frame ends, or about `outputBytesMax`
    /// bytes have been produced.
    ///
    /// - Returns: whether there may be more output. If so, call it again after processing this output.
    package func decompress(
        _ input: inout ByteBuffer,
        into output: inout ByteBuffer,
        outputBytesMax: Int
    ) throws(Failure) -> Bool {
        var made = 0
        while input.readableBytes > 0 || self.mayHoldOutput {
            if made >= outputBytesMax { return true }
            made += try self.step(&input, into: &output, room: min(64 * 1_024, outputBytesMax - made))
            if self.isBetweenFrames { return input.readableBytes > 0 }
        }
        return false
    }

    private func step(
        _ input: inout ByteBuffer,
        into output: inout ByteBuffer,
        room: Int
    ) throws(Failure) -> Int {
        var result = 0
        var consumed = 0
        var made = 0
        var isFull = false
        input.withUnsafeReadableBytes { source in
            var inBuffer = ZSTD_inBuffer(src: source.baseAddress, size: source.count, pos: 0)
            output.writeWithUnsafeMutableBytes(minimumWritableBytes: room) { target in
                var outBuffer = ZSTD_outBuffer(dst: target.baseAddress, size: room, pos: 0)
                result = ZSTD_decompressStream(self.context, &outBuffer, &inBuffer)
                made = outBuffer.pos
                isFull = outBuffer.pos == outBuffer.size
                return outBuffer.pos
            }
            consumed = inBuffer.pos
        }
        guard ZSTD_isError(result) == 0 else {
            throw Failure(compressionProblem: String(cString: ZSTD_getErrorName(result)))
        }
        guard consumed > 0 || made > 0 || self.mayHoldOutput else {
            throw Failure(compressionProblem: "decompression made no progress")
        }
        input.moveReaderIndex(forwardBy: consumed)
        self.isBetweenFrames = result == 0
        self.mayHoldOutput = isFull && result != 0
        return made
    }
}

@available(*, unavailable)
extension ZstdDecompressor: Sendable {}
