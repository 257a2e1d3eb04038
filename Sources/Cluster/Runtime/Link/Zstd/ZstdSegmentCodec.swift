import CZstd
import DunlinClusterCore
import DunlinCompression
import NIOCore

/// Compresses and decompresses *segments*: complete zstd frames that state their size and depend on no earlier data.
///
/// Owned by one event loop. The contexts are created on first use. The unsafe calls lend buffers to libzstd, which does
/// not use the pointers after it returns.
final class ZstdSegmentCodec {
    enum Prefix: Equatable {
        case segment(compressedBytes: Int, bytes: Int)
        /// More input is needed.
        case incomplete
        /// The input is not a segment, or is corrupt, and must go to `LinkDecompressor`.
        case stream
    }

    /// The uncompressed size of the largest segment, which equals the window of a stream.
    static let bytesMax: Int = 1 << Int(LinkCompressor.windowLog)

    private var compression: OpaquePointer?
    private var decompression: OpaquePointer?

    deinit {
        ZSTD_freeCCtx(self.compression)
        ZSTD_freeDCtx(self.decompression)
    }

    /// Classifies input that starts at a boundary between zstd frames.
    static func prefix(of input: ByteBuffer) -> Prefix {
        guard input.readableBytes > 0 else { return .incomplete }
        return input.withUnsafeReadableBytes { source in
            // An unknown size and an unreadable header are reported as the two largest values.
            let size: UInt64 = UInt64(ZSTD_getFrameContentSize(source.baseAddress, source.count))
            guard size > 0, size <= UInt64(Self.bytesMax) else { return .stream }
            let length: Int = ZSTD_findFrameCompressedSize(source.baseAddress, source.count)
            if ZSTD_isError(length) == 0 { return .segment(compressedBytes: length, bytes: Int(size)) }
            return source.count < ZSTD_compressBound(Int(size)) ? .incomplete : .stream
        }
    }

    func compress(_ input: ByteBuffer, level: Int32) -> Result<ByteBuffer, LinkError> {
        self.compression = self.compression ?? ZSTD_createCCtx()
        return Self.convert(input, room: ZSTD_compressBound(input.readableBytes), context: self.compression) {
            ZSTD_compressCCtx($0, $1.baseAddress, $1.count, $2.baseAddress, $2.count, level)
        }
    }

    /// - Parameter bytes: the size that `prefix` reported. The library rejects a segment of any other size.
    func decompress(_ segment: ByteBuffer, bytes: Int) -> Result<ByteBuffer, LinkError> {
        self.decompression = self.decompression ?? ZSTD_createDCtx()
        return Self.convert(segment, room: bytes, context: self.decompression) {
            ZSTD_decompressDCtx($0, $1.baseAddress, $1.count, $2.baseAddress, $2.count)
        }
    }

    private static func convert(
        _ input: ByteBuffer,
        room: Int,
        context: OpaquePointer?,
        _ call: (OpaquePointer, _ target: UnsafeMutableRawBufferPointer, _ source: UnsafeRawBufferPointer) -> Int
    ) -> Result<ByteBuffer, LinkError> {
        guard let context else { return .failure(LinkError(.compression, "cannot allocate a zstd context")) }
        var output: ByteBuffer = ByteBufferAllocator().buffer(capacity: room)
        let result: Int = output.withUnsafeMutableWritableBytes { target in
            input.withUnsafeReadableBytes { call(context, target, $0) }
        }
        guard ZSTD_isError(result) == 0 else {
            return .failure(LinkError(.compression, String(cString: ZSTD_getErrorName(result))))
        }
        output.moveWriterIndex(forwardBy: result)
        return .success(output)
    }
}

@available(*, unavailable)
extension ZstdSegmentCodec: Sendable {}
