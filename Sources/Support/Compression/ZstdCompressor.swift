import CZstd
package import NIOCore

/// A zstd stream that spans many writes. Each message is compressed with the earlier ones as its dictionary, which
/// matters for small messages: a publish of 176 bytes shrinks to 44, but only to 148 if it is compressed alone.
///
/// Owned by its connection's event loop.
package final class ZstdCompressor<Failure: CompressionFailure> {
    package let level: Int32
    private let context: OpaquePointer

    /// - Parameters:
    ///   - windowLog: how far back a match may reach, as a power of two. The receiver needs as much memory.
    ///   - tableLog: the number of entries in the match tables, as a power of two; 0 for the level's own. Those of high
    ///     levels are meant for a window of many MiB, and zstd does not shrink them for a stream.
    package init(level: Int32, windowLog: Int32, tableLog: Int32) throws(Failure) {
        guard let context = ZSTD_createCCtx() else {
            throw Failure(compressionProblem: "cannot allocate a zstd context")
        }
        self.context = context
        self.level = level
        let parameters: [(ZSTD_cParameter, Int32)] = [
            (ZSTD_c_compressionLevel, level), (ZSTD_c_windowLog, windowLog), (ZSTD_c_hashLog, tableLog),
            (ZSTD_c_chainLog, tableLog),
        ]
        guard parameters.allSatisfy({ ZSTD_isError(ZSTD_CCtx_setParameter(context, $0, $1)) == 0 }) else {
            throw Failure(compressionProblem: "zstd rejected compression level \(level)")
        }
    }

    deinit {
        ZSTD_freeCCtx(self.context)
    }

    /// Compresses all of `input` and appends the result to `output`. With `flush`, nothing stays buffered, so the
    /// receiver can decode it at once.
    package func compress(_ input: ByteBuffer, flush: Bool, into output: inout ByteBuffer) throws(Failure) {
        let room = ZSTD_compressBound(input.readableBytes) + 64
        let operation = flush ? ZSTD_e_flush : ZSTD_e_continue
        var consumed = 0
        while true {
            let remaining = try self.step(input, from: &consumed, operation, room: room, into: &output)
            if flush ? remaining == 0 : consumed == input.readableBytes { return }
        }
    }

    /// Ends the zstd frame and returns its last bytes. Further input starts a new frame without a history.
    package func end() throws(Failure) -> ByteBuffer {
        var output: ByteBuffer = ByteBuffer()
        var consumed: Int = 0
        while try self.step(ByteBuffer(), from: &consumed, ZSTD_e_end, room: 64, into: &output) > 0 {}
        return output
    }

    private func step(
        _ input: ByteBuffer,
        from consumed: inout Int,
        _ operation: ZSTD_EndDirective,
        room: Int,
        into output: inout ByteBuffer
    ) throws(Failure) -> Int {
        var result = 0
        input.withUnsafeReadableBytes { source in
            var inBuffer = ZSTD_inBuffer(src: source.baseAddress, size: source.count, pos: consumed)
            output.writeWithUnsafeMutableBytes(minimumWritableBytes: room) { target in
                var outBuffer = ZSTD_outBuffer(dst: target.baseAddress, size: target.count, pos: 0)
                result = ZSTD_compressStream2(self.context, &outBuffer, &inBuffer, operation)
                return outBuffer.pos
            }
            consumed = inBuffer.pos
        }
        guard ZSTD_isError(result) == 0 else {
            throw Failure(compressionProblem: String(cString: ZSTD_getErrorName(result)))
        }
        return result
    }
}

@available(*, unavailable)
extension ZstdCompressor: Sendable {}
