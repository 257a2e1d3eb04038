/// Unsigned integers of variable length: seven bits in each byte, the least significant group first, and the top bit
/// set in every byte but the last.
///
/// Cluster links, the change log and directory records use this format. The functions are inlined, because links call
/// them for every message.
@usableFromInline
package enum LEB128 {
    @usableFromInline
    package enum Failure: Error {
        case exceeds64Bits
        case notMinimal
        case tooLong
    }

    /// The length of the largest 64-bit number.
    @inlinable package static var bytesMax: Int { 10 }

    @inlinable
    @inline(__always)
    package static func forEachByte(of value: UInt64, _ write: (UInt8) -> Void) {
        var rest = value
        while rest >= 0x80 {
            write(UInt8(truncatingIfNeeded: rest) | 0x80)
            rest >>= 7
        }
        write(UInt8(truncatingIfNeeded: rest))
    }

    /// Reads the number at `offset`, and advances `offset` past it.
    ///
    /// Only the shortest form of a number is accepted, so that encoded data can be compared as bytes.
    ///
    /// - Returns: nil if the bytes end before the number does.
    @inlinable
    @inline(__always)
    package static func read<Bytes: RandomAccessCollection<UInt8>>(
        _ bytes: Bytes,
        at offset: inout Int,
        bytesMax: Int = LEB128.bytesMax
    ) throws(Failure) -> UInt64? where Bytes.Index == Int {
        try Self.read(at: &offset, end: bytes.endIndex, bytesMax: bytesMax) { bytes[$0] }
    }

    /// Reads a number from a source that is not a collection. `byteAt` is called only with positions before `end`.
    @inlinable
    @inline(__always)
    package static func read(
        at offset: inout Int,
        end: Int,
        bytesMax: Int,
        byteAt: (Int) -> UInt8
    ) throws(Failure) -> UInt64? {
        var value: UInt64 = 0
        var shift: UInt64 = 0
        var position = offset
        while position < end {
            let byte = byteAt(position)
            position += 1
            let bits = UInt64(byte & 0x7F)
            if shift == 63, bits > 1 { throw .exceeds64Bits }
            value |= bits << shift
            if byte & 0x80 == 0 {
                if byte == 0, shift > 0 { throw .notMinimal }
                offset = position
                return value
            }
            shift += 7
            if position - offset >= bytesMax { throw .tooLong }
        }
        return nil
    }
}
