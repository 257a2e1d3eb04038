import DunlinCompression
import NIOCore
import TestSupport
import Testing

@testable import Cluster
@testable import DunlinClusterCore

@Suite("Compression on several loops")
struct ParallelCompressionTests {
    private static var seeds: Range<UInt64> { 0..<TestEnvironment.scaled(4, full: 40) }

    /// Returns `size` bytes that begin with random ones and end with a run of one repeated byte.
    private func piece(_ size: Int, _ generator: inout SplitMix64) -> ByteBuffer {
        var piece = ByteBuffer()
        for _ in 0..<size / (Bool.random(using: &generator) ? 8 : 64) { piece.writeInteger(generator.next()) }
        piece.writeRepeatingByte(UInt8.random(in: 0...255, using: &generator), count: size - piece.readableBytes)
        return piece
    }

    private func segment(_ bytes: ByteBuffer) throws -> ByteBuffer {
        try ZstdSegmentCodec().compress(bytes, level: 1).get()
    }

    private func compress(_ sizes: [Int], _ generator: inout SplitMix64) throws -> (raw: ByteBuffer, wire: ByteBuffer) {
        try ManualWorkers.with { manual in
            let compressor = ParallelCompressor(stream: try LinkCompressor(), workers: manual.workers) {}
            var raw = ByteBuffer()
            var wire = ByteBuffer()
            for size in sizes {
                let piece = self.piece(size, &generator)
                raw.writeImmutableBuffer(piece)
                try compressor.compress(piece, into: &wire)
                if Int.random(in: 0..<4, using: &generator) > 0 { try compressor.flush(into: &wire) }
                manual.step(using: &generator)
            }
            try compressor.flush(into: &wire)
            manual.finishAll()
            try compressor.collect(into: &wire)
            #expect(manual.workers.offloadedCount > 0)
            return (raw, wire)
        }
    }

    /// Feeds the bytes to a `LinkInput` in pieces of random size. As on a link, the input is advanced only after new
    /// bytes or a wake-up.
    private func decompress(
        _ wire: ByteBuffer,
        isParallel: Bool,
        _ generator: inout SplitMix64
    ) throws -> ByteBuffer {
        try ManualWorkers.with { manual in
            var input = LinkInput()
            var isReady = false
            try input.startDecompressing(workers: isParallel ? manual.workers : nil) {
                isReady = true
            }
            var rest = wire
            for _ in 0..<100_000 {
                guard rest.readableBytes > 0 || input.hasJobs else { break }
                manual.step(using: &generator)
                let scale = Int.random(in: 0...16, using: &generator)
                let length = min(rest.readableBytes, Int.random(in: 1...(1 << scale), using: &generator))
                if length > 0, !input.isFull, let slice = rest.readSlice(length: length) {
                    input.receive(slice)
                    isReady = true
                }
                while isReady { isReady = try input.advance() }
            }
            #expect(!input.hasJobs)
            return input.decoder.buffer
        }
    }

    @Test(
        "link data that is compressed in parallel decompresses intact for any write sizes, read sizes and job order",
        arguments: Self.seeds
    )
    func roundTrip(seed: UInt64) throws {
        var generator = SplitMix64(seed: seed)
        let small = [0, 1, 30, 200, 999, 1_000, 5_000]
        let sizes: [Int] = small + small + [64_511, 64_512, 64_513, 200_000]
        let (raw, wire) = try self.compress(sizes.shuffled(using: &generator), &generator)
        for isParallel in [false, true] {
            #expect(try self.decompress(wire, isParallel: isParallel, &generator) == raw)
        }
    }

    @Test("parallel decompression reads the single zstd frame of a sender that does not compress in parallel")
    func singleFrame() throws {
        var generator = SplitMix64(seed: 1)
        let raw = self.piece(300_000, &generator)
        var wire = ByteBuffer()
        try LinkCompressor().compress(raw, flush: true, into: &wire)
        #expect(try self.decompress(wire, isParallel: true, &generator) == raw)
    }

    @Test(
        "link decompression rejects a corrupt zstd frame, with or without workers",
        arguments: [
            // A wrong magic number.
            "29 b5 2f fd 20 02 11 00 00 61 62",
            // More and fewer bytes than declared.
            "28 b5 2f fd 20 01 11 00 00 61 62",
            "28 b5 2f fd 20 03 11 00 00 61 62",
            // A reserved block type.
            "28 b5 2f fd 20 02 17 00 00 61 62",
            // A window of 1 GiB.
            "28 b5 2f fd a0 00 00 00 40 11 00 00 61 62",
        ],
        [false, true]
    )
    func corrupt(frame: String, isParallel: Bool) throws {
        var generator = SplitMix64(seed: 1)
        let valid = ByteBuffer(hexadecimal: "28 b5 2f fd 20 02 11 00 00 61 62")
        #expect(try self.decompress(valid, isParallel: isParallel, &generator) == ByteBuffer(string: "ab"))
        var wire = valid
        wire.writeImmutableBuffer(ByteBuffer(hexadecimal: frame))
        for _ in 0..<10 { wire.writeImmutableBuffer(valid) }
        #expect(throws: LinkError.self) { try self.decompress(wire, isParallel: isParallel, &generator) }
    }

    @Test(
        "a corrupt byte in a compressed link stream causes neither a crash nor an endless loop",
        arguments: Self.seeds
    )
    func corrupted(seed: UInt64) throws {
        var generator = SplitMix64(seed: seed)
        let wire = try self.compress([20, 1_000, 1_000, 20, 1_000], &generator).wire
        for _ in 0..<50 {
            var corrupted = wire
            let index = Int.random(in: 0..<wire.readableBytes, using: &generator)
            corrupted.setInteger(UInt8.random(in: 0...255, using: &generator), at: index)
            do {
                _ = try self.decompress(corrupted, isParallel: true, &generator)
            } catch let error as LinkError {
                #expect(error.code == .compression)
            }
        }
    }

    @Test(
        "parallel decompression stops consuming highly compressed input when it reaches its limit on pending jobs",
        arguments: [true, false]
    )
    func bounded(isStream: Bool) throws {
        let zeros = ByteBuffer(repeating: 0, count: ZstdSegmentCodec.bytesMax)
        let segment = try self.segment(zeros)
        let stream = try LinkCompressor()
        var wire = segment
        for _ in 1..<32 {
            if isStream {
                try stream.compress(zeros, flush: true, into: &wire)
            } else {
                wire.writeImmutableBuffer(segment)
            }
        }
        try ManualWorkers.with { manual in
            let plain = try LinkDecompressor()
            let decompressor = ParallelDecompressor(stream: plain, workers: manual.workers) {}
            var output = ByteBuffer()
            let before = wire.readableBytes
            let hasMore = try decompressor.decompress(&wire, into: &output, outputBytesMax: 65_536)
            #expect(!hasMore && decompressor.isFull)
            #expect(wire.readableBytes > before / 3)
            decompressor.stopOffloading()
            while try decompressor.decompress(&wire, into: &output, outputBytesMax: 65_536) {}
            #expect(output == ByteBuffer(repeating: 0, count: 32 * zeros.readableBytes))
        }
    }
}
