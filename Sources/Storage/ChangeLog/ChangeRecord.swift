/// One write in the change log: the payload's length (4 bytes) and checksum (8 bytes), both little-endian, and the
/// encoded changes.
///
/// Each checksum is seeded with the previous one, and the first with the log's generation. A record is therefore valid
/// only for the database state and the records that it was written after.
struct ChangeRecord {
    static let headerBytes: Int = 12

    let bytes: [UInt8]
    let checksum: UInt64

    init(_ changes: [StorageChange], seed: UInt64, expectedBytes: Int = 0) {
        var encoder: ChangeEncoder = ChangeEncoder()
        encoder.bytes.reserveCapacity(Self.headerBytes + expectedBytes)
        encoder.bytes.append(contentsOf: repeatElement(0, count: Self.headerBytes))
        for change in changes { encoder.add(change) }
        let length: Int = encoder.bytes.count - Self.headerBytes
        let checksum: UInt64 = Self.checksum(of: encoder.bytes[Self.headerBytes...], seed: seed)
        for index in 0..<4 { encoder.bytes[index] = UInt8(truncatingIfNeeded: length >> (8 * index)) }
        for index in 0..<8 { encoder.bytes[4 + index] = UInt8(truncatingIfNeeded: checksum >> (8 * index)) }
        self.bytes = encoder.bytes
        self.checksum = checksum
    }

    /// Calls `body` for each record, up to the first one that is torn or stale.
    static func replay(_ log: [UInt8], generation: UInt64, _ body: ([StorageChange]) -> Void) {
        var seed: UInt64 = generation
        var rest: ArraySlice<UInt8> = log[...]
        while rest.count > Self.headerBytes {
            let length: Int = Int(clamping: Self.word(rest.prefix(4)))
            let checksum: UInt64 = Self.word(rest.dropFirst(4).prefix(8))
            rest = rest.dropFirst(Self.headerBytes)
            guard length > 0, length <= rest.count, Self.checksum(of: rest.prefix(length), seed: seed) == checksum,
                let changes = ChangeDecoder.decode(rest.prefix(length))
            else { return }
            body(changes)
            seed = checksum
            rest = rest.dropFirst(length)
        }
    }

    private static func checksum(of payload: ArraySlice<UInt8>, seed: UInt64) -> UInt64 {
        var hash: UInt64 = Self.mix(seed, UInt64(payload.count))
        // Loading eight bytes at a time needs raw memory. The loop covers only whole words within the buffer.
        payload.withUnsafeBytes { (buffer: UnsafeRawBufferPointer) in
            for index in 0..<(buffer.count / 8) {
                let word: UInt64 = buffer.loadUnaligned(fromByteOffset: index * 8, as: UInt64.self)
                hash = Self.mix(hash, UInt64(littleEndian: word))
            }
        }
        let tail: ArraySlice<UInt8> = payload.suffix(payload.count % 8)
        return tail.isEmpty ? hash : Self.mix(hash, Self.word(tail))
    }

    /// The round function of XXH64. It is invertible, so a different seed or one different word always changes the result.
    private static func mix(_ hash: UInt64, _ word: UInt64) -> UInt64 {
        let sum: UInt64 = hash &+ word &* 0xc2b2_ae3d_27d4_eb4f
        let rotated: UInt64 = (sum << 31) | (sum >> 33)
        return rotated &* 0x9e37_79b1_85eb_ca87
    }

    private static func word(_ bytes: ArraySlice<UInt8>) -> UInt64 {
        var word: UInt64 = 0
        for byte in bytes.reversed() { word = (word << 8) | UInt64(byte) }
        return word
    }
}
