/// One write in the change log. `docs/internals/write-path.md` has the format.
///
/// A record is valid only in its generation and at its offset. One without changes marks the end of the log.
struct ChangeRecord {
    static let headerBytes: Int = 20
    private static let followsSyncBit: UInt64 = 1 << 31

    /// Whether all earlier records were on the disk when this one was written, so that a power failure cannot have torn
    /// them.
    let followsSync: Bool
    let changes: [StorageChange]
    /// The offset of the next record.
    let end: Int

    /// Returns nil unless there is an intact record of this generation at the offset.
    init?(in log: [UInt8], at offset: Int, generation: UInt64) {
        let start: Int = offset + Self.headerBytes
        guard start <= log.count else { return nil }
        let lengthField: UInt64 = WordHash.word(log[(offset + 8)..<(offset + 12)])
        let length: Int = Int(lengthField & ~Self.followsSyncBit)
        guard length <= log.count - start else { return nil }
        let payload: ArraySlice<UInt8> = log[start..<(start + length)]
        let checksum: UInt64 = Self.checksum(of: payload, generation, offset, lengthField)
        guard checksum == WordHash.word(log[(offset + 12)..<start]),
            let changes: [StorageChange] = length == 0 ? [] : ChangeDecoder.decode(payload)
        else { return nil }
        self.followsSync = lengthField & Self.followsSyncBit != 0
        self.changes = changes
        self.end = start + length
    }

    /// The generation that the header at an offset names. It is not verified.
    static func generation(in log: [UInt8], at offset: Int) -> UInt64 {
        WordHash.word(log[offset...].prefix(8))
    }

    /// The bytes to write at an offset: a record, unless there are no changes, and then the end marker.
    static func encode(
        _ changes: [StorageChange],
        generation: UInt64,
        at offset: Int,
        followsSync: Bool,
        expectedBytes: Int = 0
    ) -> [UInt8] {
        var encoder: ChangeEncoder = ChangeEncoder()
        encoder.bytes.reserveCapacity(2 * Self.headerBytes + expectedBytes)
        encoder.bytes.append(contentsOf: repeatElement(0, count: Self.headerBytes))
        for change in changes { encoder.add(change) }
        Self.fillHeader(&encoder.bytes, from: 0, generation, offset, followsSync: followsSync)
        guard !changes.isEmpty else { return encoder.bytes }
        let end: Int = encoder.bytes.count
        encoder.bytes.append(contentsOf: repeatElement(0, count: Self.headerBytes))
        Self.fillHeader(&encoder.bytes, from: end, generation, offset + end, followsSync: false)
        return encoder.bytes
    }

    /// Completes the record that extends from `start` to the end of the bytes.
    private static func fillHeader(
        _ bytes: inout [UInt8],
        from start: Int,
        _ generation: UInt64,
        _ offset: Int,
        followsSync: Bool
    ) {
        let payloadStart: Int = start + Self.headerBytes
        let lengthField: UInt64 = UInt64(bytes.count - payloadStart) | (followsSync ? Self.followsSyncBit : 0)
        let checksum: UInt64 = Self.checksum(of: bytes[payloadStart...], generation, offset, lengthField)
        for index in 0..<8 { bytes[start + index] = UInt8(truncatingIfNeeded: generation >> (8 * index)) }
        for index in 0..<4 { bytes[start + 8 + index] = UInt8(truncatingIfNeeded: lengthField >> (8 * index)) }
        for index in 0..<8 { bytes[start + 12 + index] = UInt8(truncatingIfNeeded: checksum >> (8 * index)) }
    }

    private static func checksum(
        of payload: ArraySlice<UInt8>,
        _ generation: UInt64,
        _ offset: Int,
        _ lengthField: UInt64
    ) -> UInt64 {
        let seed: UInt64 = WordHash.mix(generation, UInt64(offset) << 32 | lengthField)
        // The hash reads only within the buffer.
        return payload.withUnsafeBytes { WordHash.mix(seed, bytes: $0) }
    }
}
