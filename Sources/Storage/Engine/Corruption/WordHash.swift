/// The checksum of rows and change log records. It is part of the file formats.
enum WordHash {
    /// The round function of XXH64. It is invertible, so a different seed or one different word always changes the result.
    @inline(__always)
    static func mix(_ hash: UInt64, _ word: UInt64) -> UInt64 {
        let sum: UInt64 = hash &+ word &* 0xc2b2_ae3d_27d4_eb4f
        let rotated: UInt64 = (sum << 31) | (sum >> 33)
        return rotated &* 0x9e37_79b1_85eb_ca87
    }

    /// Hashes the length, and then each little-endian word. A partial last word is padded with zeros.
    ///
    /// - Parameter bytes: raw memory, so that eight bytes can be loaded at a time.
    static func mix(_ seed: UInt64, bytes: UnsafeRawBufferPointer) -> UInt64 {
        var hash: UInt64 = Self.mix(seed, UInt64(bytes.count))
        var offset: Int = 0
        while offset + 8 <= bytes.count {
            hash = Self.mix(hash, UInt64(littleEndian: bytes.loadUnaligned(fromByteOffset: offset, as: UInt64.self)))
            offset += 8
        }
        return offset == bytes.count ? hash : Self.mix(hash, Self.word(bytes[offset...]))
    }

    /// Reads up to eight bytes as a little-endian number.
    static func word(_ bytes: some BidirectionalCollection<UInt8>) -> UInt64 {
        bytes.reversed().reduce(0) { $0 << 8 | UInt64($1) }
    }
}
