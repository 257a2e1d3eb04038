/// Validates MQTT strings: well-formed UTF-8 without surrogates or overlong forms [MQTT-1.5.4-1], and without U+0000
/// [MQTT-1.5.4-2].
///
/// U+FEFF is treated as an ordinary character [MQTT-1.5.4-3]. Control characters and noncharacters are reported but
/// allowed, because the specification leaves the choice to the receiver and clients do send them. ASCII, which is
/// nearly all of the traffic, is validated eight bytes at a time.
package enum UTF8Validation {
    /// Throws at the first byte that breaks a rule.
    package static func validate(_ bytes: RawSpan, _ range: Range<Int>) throws(ProtocolError) {
        let rest = Self.skipPlain(bytes, range, refusesWildcards: false)
        if rest < range.upperBound {
            try Self.validateSlowly(bytes, rest..<range.upperBound)
        }
    }

    /// Skips printable ASCII other than refused wildcards. Returns the end of the range, or an offset within eight
    /// bytes before the first other byte, from which the text needs full validation.
    @inline(__always)
    static func skipPlain(_ bytes: RawSpan, _ range: Range<Int>, refusesWildcards: Bool) -> Int {
        var offset = range.lowerBound
        let end = range.upperBound
        while end - offset >= 8 {
            let word = bytes.unsafeLoadUnaligned(fromByteOffset: offset, as: UInt64.self)
            if Self.isSuspicious(word, refusesWildcards) { return offset }
            offset += 8
        }
        if offset < end && range.count >= 8 {
            // The last eight bytes overlap bytes that were already checked, but this is faster than checking byte by
            // byte.
            let word = bytes.unsafeLoadUnaligned(fromByteOffset: end - 8, as: UInt64.self)
            return Self.isSuspicious(word, refusesWildcards) ? offset : end
        }
        while offset < end {
            let byte = bytes.unsafeLoad(fromByteOffset: offset, as: UInt8.self)
            if !Self.isPrintableASCII(byte) || refusesWildcards && Self.isWildcard(byte) { return offset }
            offset += 1
        }
        return offset
    }

    private static func isPrintableASCII(_ byte: UInt8) -> Bool { byte &- 0x20 < 0x5F }

    /// "#" (0x23) and "+" (0x2B) differ in one bit.
    private static func isWildcard(_ byte: UInt8) -> Bool { byte | 0x08 == 0x2B }

    /// Whether one of eight bytes is not printable ASCII or is a refused wildcard. A false positive only causes full
    /// validation.
    private static func isSuspicious(_ word: UInt64, _ refusesWildcards: Bool) -> Bool {
        let ones: UInt64 = 0x0101_0101_0101_0101
        // x + 1 sets the high bit for 0x7F to 0xFE, and x - 0x20 for 0xFF and below 0x20.
        var marks = (word &+ ones) | (word &- ones * 0x20)
        // Detect wildcards as `isWildcard` does. A wildcard becomes 0, so subtracting 1 sets its high bit.
        if refusesWildcards { marks |= ((word | ones * 0x08) ^ (ones * 0x2B)) &- ones }
        return marks & 0x8080_8080_8080_8080 != 0
    }

    /// Validates any text, one character at a time.
    ///
    /// - Returns: whether it has a control character or a noncharacter, and where its first wildcard is.
    @inline(never)
    @discardableResult
    static func validateSlowly(
        _ bytes: RawSpan,
        _ range: Range<Int>
    ) throws(ProtocolError) -> (hasDisallowed: Bool, wildcardOffset: Int?) {
        var hasDisallowed = false
        var wildcardOffset: Int?
        var offset = range.lowerBound
        let end = range.upperBound
        while offset < end {
            let byte = bytes.unsafeLoad(fromByteOffset: offset, as: UInt8.self)
            if Self.isPrintableASCII(byte) {
                if Self.isWildcard(byte), wildcardOffset == nil { wildcardOffset = offset }
                offset += 1
                continue
            }
            if byte == 0 {
                throw .malformed("MQTT-1.5.4-2", at: offset, "U+0000 in a string")
            }
            if byte < 0x80 {
                hasDisallowed = true
                offset += 1
                continue
            }
            let count = Self.characterLength(bytes, at: offset, end: end)
            if count == 0 {
                throw .malformed("MQTT-1.5.4-1", at: offset, "string is not well-formed UTF-8")
            }
            if byte == 0xC2 || byte >= 0xEF, Self.isDisallowed(bytes, at: offset, count: count) { hasDisallowed = true }
            offset += count
        }
        return (hasDisallowed, wildcardOffset)
    }

    /// Whether a well-formed character of two to four bytes is a control character or a noncharacter.
    @inline(never)
    private static func isDisallowed(_ bytes: RawSpan, at offset: Int, count: Int) -> Bool {
        var value = UInt32(bytes.unsafeLoad(fromByteOffset: offset, as: UInt8.self) & (0x7F >> count))
        for index in 1..<count {
            value = value << 6 | UInt32(bytes.unsafeLoad(fromByteOffset: offset + index, as: UInt8.self) & 0x3F)
        }
        return value <= 0x9F || value >= 0xFDD0 && value <= 0xFDEF || value & 0xFFFE == 0xFFFE
    }

    /// Length of the character of two to four bytes at `offset`, 0 if it is ill-formed (Unicode, table 3-7).
    private static func characterLength(_ bytes: RawSpan, at offset: Int, end: Int) -> Int {
        let lead = bytes.unsafeLoad(fromByteOffset: offset, as: UInt8.self)
        let count: Int
        var low: UInt8 = 0x80
        var high: UInt8 = 0xBF
        switch lead {
        case 0xC2...0xDF: count = 2
        case 0xE0: (count, low) = (3, 0xA0)
        case 0xED: (count, high) = (3, 0x9F)
        case 0xE1...0xEF: count = 3
        case 0xF0: (count, low) = (4, 0x90)
        case 0xF1...0xF3: count = 4
        case 0xF4: (count, high) = (4, 0x8F)
        default: return 0
        }
        guard end - offset >= count else { return 0 }
        for index in 1..<count {
            let byte = bytes.unsafeLoad(fromByteOffset: offset + index, as: UInt8.self)
            if byte < low || byte > high { return 0 }
            low = 0x80
            high = 0xBF
        }
        return count
    }
}
