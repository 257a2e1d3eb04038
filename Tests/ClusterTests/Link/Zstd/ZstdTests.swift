import DunlinCompression
import NIOCore
import TestSupport
import Testing

@testable import Cluster
@testable import DunlinClusterCore

@Suite("The compressed stream")
struct ZstdTests {
    private func roundTrip(_ pieces: [ByteBuffer], flushEvery: Int) throws -> (bytes: Int, output: ByteBuffer) {
        let compressor = try LinkCompressor()
        let decompressor = try LinkDecompressor()
        var output = ByteBuffer()
        var bytes = 0
        var wire = ByteBuffer()
        for (index, piece) in pieces.enumerated() {
            try compressor.compress(
                piece,
                flush: (index + 1).isMultiple(of: flushEvery) || index == pieces.count - 1,
                into: &wire
            )
            bytes += wire.readableBytes
            while try decompressor.decompress(&wire, into: &output, outputBytesMax: 4_096) {}
            wire.clear()
        }
        return (bytes, output)
    }

    @Test("input of any size survives a zstd round trip with flushes in between", arguments: [1, 2, 5])
    func roundTrips(flushEvery: Int) throws {
        var generator = SplitMix64(seed: 3)
        let pieces = [0, 1, 100, 70_000, 300_000, 5, 0, 131_072].map { size in
            ByteBuffer(bytes: (0..<size).map { _ in UInt8.random(in: 0...15, using: &generator) })
        }
        var expected = ByteBuffer()
        for piece in pieces { expected.writeImmutableBuffer(piece) }
        #expect(try self.roundTrip(pieces, flushEvery: flushEvery).output == expected)
    }

    @Test(
        "a 176-byte telemetry message compresses to at most 40 bytes alone, and 25 in a batch",
        arguments: [1, 10, 100]
    )
    func telemetry(publishers: Int) throws {
        for (count, bytesMax) in [(1, 40.0), (16, 25.0)] {
            var telemetry = Telemetry(publishers: publishers)
            var frames: [ByteBuffer] = []
            for _ in 0..<(TestEnvironment.scaled(4_000, full: 20_000) / count) {
                var records = ByteBuffer()
                for _ in 0..<count { telemetry.append(qos: 1, to: &records) }
                var frame = ByteBuffer()
                LinkFrame.publish(RecordBatch(count: count, sequenced: count, records: records)).encode(into: &frame)
                frames.append(frame)
            }
            let bytes = Double(try self.roundTrip(frames, flushEvery: 1).bytes) / Double(frames.count * count)
            #expect(bytes <= bytesMax, "\(publishers) publishers, \(count) a flush")
            print("telemetry: \(publishers) publishers, \(count) a flush: \(bytes) bytes a message")
        }
    }

    @Test("the zstd decompressor expands highly compressed input in bounded portions")
    func bombs() throws {
        let compressor = try LinkCompressor()
        let decompressor = try LinkDecompressor()
        var wire = ByteBuffer()
        let zeros = ByteBuffer(repeating: 0, count: 64 << 20)
        try compressor.compress(zeros, flush: true, into: &wire)
        #expect(wire.readableBytes < 16_384)
        var made = 0
        var hasMore = true
        while hasMore {
            var output = ByteBuffer()
            hasMore = try decompressor.decompress(&wire, into: &output, outputBytesMax: 256 << 10)
            #expect(output.readableBytes <= 320 << 10)
            made += output.readableBytes
        }
        #expect(made == zeros.readableBytes)
    }

    @Test("the zstd decompressor rejects a frame whose window exceeds the limit")
    func window() throws {
        // A frame header that asks for 1 MiB: magic, no flags, window descriptor with exponent 10.
        var wire = ByteBuffer(bytes: [0x28, 0xB5, 0x2F, 0xFD, 0x00, 10 << 3, 0x01, 0x00, 0x00])
        var output = ByteBuffer()
        let decompressor = try LinkDecompressor()
        #expect(throws: LinkError.self) {
            try decompressor.decompress(&wire, into: &output, outputBytesMax: 65_536)
        }
    }

    @Test("decompressing a corrupt zstd stream either throws a compression error or produces bounded output")
    func fuzz() throws {
        var generator = SplitMix64(seed: 5)
        var telemetry = Telemetry(publishers: 3)
        var records = ByteBuffer()
        for _ in 0..<20 { telemetry.append(qos: 1, to: &records) }
        var good = ByteBuffer()
        try LinkCompressor().compress(records, flush: true, into: &good)
        for _ in 0..<(fuzzInputs / 10) {
            var wire = good
            for _ in 0..<Int.random(in: 1...3, using: &generator) {
                let index = Int.random(in: 0..<wire.readableBytes, using: &generator)
                wire.setInteger(UInt8.random(in: 0...255, using: &generator), at: index)
            }
            var output = ByteBuffer()
            let decompressor = try LinkDecompressor()
            do throws(LinkError) {
                _ = try decompressor.decompress(&wire, into: &output, outputBytesMax: 1 << 20)
            } catch {
                #expect(error.code == .compression)
            }
            #expect(output.readableBytes <= 2 << 20)
        }
    }
}
