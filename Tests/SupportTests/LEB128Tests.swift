import Support
import Testing

@Suite("LEB128")
struct LEB128Tests {
    @Test(
        "a LEB128 number is written in its shortest form, and is read only once all of its bytes have arrived",
        arguments: [
            (0, [0]), (127, [0x7F]), (128, [0x80, 1]), (300, [0xAC, 2]),
            (UInt64.max, [0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 1]),
        ] as [(UInt64, [UInt8])]
    )
    func roundTrip(value: UInt64, bytes: [UInt8]) throws {
        var written: [UInt8] = []
        LEB128.forEachByte(of: value) { written.append($0) }
        #expect(written == bytes)
        var offset = 0
        let truncated = try LEB128.read(bytes[..<(bytes.count - 1)], at: &offset)
        #expect(truncated == nil && offset == 0)
        let complete = try LEB128.read(bytes, at: &offset)
        #expect(complete == value && offset == bytes.count)
    }

    @Test("a LEB128 number is rejected if it is not in its shortest form, has too many bytes or exceeds 64 bits")
    func malformed() {
        func read(_ bytes: [UInt8], bytesMax: Int = LEB128.bytesMax) throws -> UInt64? {
            var offset = 0
            return try LEB128.read(bytes, at: &offset, bytesMax: bytesMax)
        }
        let oversized = [UInt8](repeating: 0xFF, count: 9) + [2]
        #expect(throws: LEB128.Failure.notMinimal) { try read([0x80, 0]) }
        #expect(throws: LEB128.Failure.tooLong) { try read([0x80, 0x80, 1], bytesMax: 2) }
        #expect(throws: LEB128.Failure.exceeds64Bits) { try read(oversized) }
    }
}
