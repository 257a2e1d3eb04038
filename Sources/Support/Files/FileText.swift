/// Decodes and encodes text files.
///
/// It reads UTF-8 and UTF-16, with or without a byte order mark. It does not guess other encodings, such as legacy code
/// pages: each invalid byte becomes a private-use character. A parser can then report invalid bytes where
/// they matter, and those in a comment are written back unchanged.
package enum FileText {
    /// The error message for invalid text.
    package static let advice = "the text is not valid UTF-8; save the file as UTF-8"

    /// The private-use characters that represent invalid bytes.
    private static let corruption: ClosedRange<UInt32> = 0x10_F700...0x10_F7FF

    /// The number of invalid bytes at which `decodeLarge` gives up. Each takes four bytes of text, so decoding a large
    /// binary file would be expensive.
    private static let corruptBytesMax: Int = 1024 * 1024

    /// Decodes the bytes of a file. This never fails.
    package static func decode(_ bytes: [UInt8]) -> String {
        Self.decode(bytes, corruptionLimit: .max) ?? ""
    }

    /// Decodes a file that may have many megabytes.
    ///
    /// - Throws: `AccessFileError` if too much of it is not text.
    package static func decodeLarge(_ bytes: [UInt8]) throws(AccessFileError) -> String {
        guard let text: String = Self.decode(bytes, corruptionLimit: Self.corruptBytesMax) else {
            throw AccessFileError(Self.advice)
        }
        return text
    }

    /// Whether the bytes show no sign of UTF-16 or of a byte order mark, at the start or anywhere else.
    package static func isUnmarked(_ bytes: [UInt8]) -> Bool { !bytes.contains(0) && !bytes.contains(0xEF) }

    /// Returns nil if the number of invalid bytes reaches the limit.
    private static func decode(_ bytes: [UInt8], corruptionLimit: Int) -> String? {
        // Nearly every file is plain UTF-8.
        if Self.isUnmarked(bytes), let text = String(validating: bytes, as: UTF8.self) { return text }
        var decoder = Decoder(
            capacity: bytes.count + 4 * min(bytes.count, Self.corruptBytesMax),
            corruptionLimit: corruptionLimit
        )
        if let isLittleEndian = Self.isLittleEndianUTF16(bytes) {
            decoder.appendUTF16(bytes, isLittleEndian: isLittleEndian)
        } else {
            decoder.appendUTF8(bytes)
        }
        return decoder.finish()
    }

    /// Encodes text as UTF-8 for saving, and restores its invalid bytes.
    package static func encode(_ text: String) -> [UInt8] {
        guard Self.isCorrupt(text) else { return Array(text.utf8) }
        var bytes: [UInt8] = []
        for scalar in text.unicodeScalars {
            if scalar.isASCII || Self.corruption.contains(scalar.value) {
                bytes.append(UInt8(truncatingIfNeeded: scalar.value))
            } else {
                bytes.append(contentsOf: scalar.utf8)
            }
        }
        return bytes
    }

    /// Whether the text was decoded from input with invalid bytes.
    package static func isCorrupt(_ text: some StringProtocol) -> Bool {
        // In UTF-8, all these characters start with 0xF4, which is faster to search for.
        guard text.utf8.contains(0xF4) else { return false }
        return text.unicodeScalars.contains { Self.corruption.contains($0.value) }
    }

    /// Checks that there are no invalid bytes outside comments.
    ///
    /// - Parameter hasComments: whether lines that begin with `#` are comments.
    /// - Throws: `AccessFileError` with the number of the first line that has invalid bytes.
    package static func requireIntact(_ text: String, hasComments: Bool) throws(AccessFileError) {
        guard Self.isCorrupt(text) else { return }
        for line in FileLines(text, hasComments: hasComments) where line.bytes.contains(0xF4) {
            if Self.isCorrupt(String(decoding: line.bytes, as: UTF8.self)) {
                throw AccessFileError(line: line.number, Self.advice)
            }
        }
    }

    /// Whether UTF-16 text is little-endian; nil if it is not UTF-16. Without a byte order mark, a NUL next to the
    /// first character decides: these files begin with an ASCII character, and contain no NUL in UTF-8.
    private static func isLittleEndianUTF16(_ bytes: [UInt8]) -> Bool? {
        guard bytes.count >= 2 else { return nil }
        switch (bytes[0], bytes[1]) {
        case (0xFF, 0xFE): return true
        case (0xFE, 0xFF): return false
        case (1..., 0): return true
        case (0, 1...): return false
        default: return nil
        }
    }

    private struct Decoder {
        private var text: String = ""
        /// UTF-8 that is not yet in `text`. Appending single characters to a string is slow.
        private var pending: [UInt8] = []
        private var corruptBytesRemaining: Int
        private var isAtLineStart = true

        init(capacity: Int, corruptionLimit: Int) {
            self.corruptBytesRemaining = corruptionLimit
            self.text.reserveCapacity(capacity)
        }

        mutating func finish() -> String? {
            self.flush()
            return self.corruptBytesRemaining > 0 ? self.text : nil
        }

        mutating func appendUTF8(_ bytes: [UInt8]) {
            var rest = bytes.makeIterator()
            var parser = Unicode.UTF8.ForwardParser()
            var position = 0
            while self.corruptBytesRemaining > 0 {
                switch parser.parseScalar(from: &rest) {
                case .valid(let encoded):
                    position += encoded.count
                    self.append(Unicode.UTF8.decode(encoded))
                case .error(let length):
                    for byte in bytes[position..<position + length] { self.append(corrupt: byte) }
                    position += length
                case .emptyInput: return
                }
            }
        }

        mutating func appendUTF16(_ bytes: [UInt8], isLittleEndian: Bool) {
            func unit(at index: Int) -> UInt16 {
                let (first, second) = (UInt16(bytes[index]), UInt16(bytes[index + 1]))
                return isLittleEndian ? second << 8 | first : first << 8 | second
            }
            var index: Int = 0
            while index + 1 < bytes.count, self.corruptBytesRemaining > 0 {
                let lead: UInt16 = unit(at: index)
                var code: UInt32 = UInt32(lead)
                index += 2
                if UTF16.isLeadSurrogate(lead), index + 1 < bytes.count, UTF16.isTrailSurrogate(unit(at: index)) {
                    let high: UInt32 = (code & 0x3FF) << 10
                    let low: UInt32 = UInt32(unit(at: index) & 0x3FF)
                    code = 0x10000 + high + low
                    index += 2
                }
                // An unpaired surrogate is not a scalar.
                if code != 0xFFFD, let scalar: Unicode.Scalar = Unicode.Scalar(code) {
                    self.append(scalar)
                } else {
                    self.append(corrupt: 0xFF)
                }
            }
            if !bytes.count.isMultiple(of: 2), let last = bytes.last { self.append(corrupt: last) }
        }

        private mutating func append(_ scalar: Unicode.Scalar) {
            // Concatenated files may each have a byte order mark.
            if scalar == "\u{FEFF}", self.isAtLineStart { return }
            guard scalar.value != 0 else { return self.append(corrupt: 0) }
            self.isAtLineStart = scalar == "\n" || scalar == "\r"
            self.write(scalar)
        }

        private mutating func append(corrupt byte: UInt8) {
            self.isAtLineStart = false
            self.corruptBytesRemaining -= 1
            self.write(Unicode.Scalar(FileText.corruption.lowerBound + UInt32(byte)) ?? "\u{FFFD}")
        }

        private mutating func write(_ scalar: Unicode.Scalar) {
            if scalar.isASCII {
                self.pending.append(UInt8(scalar.value))
            } else {
                for byte in scalar.utf8 { self.pending.append(byte) }
            }
            if self.pending.count >= 65_536 { self.flush() }
        }

        private mutating func flush() {
            let piece: String = String(decoding: self.pending, as: UTF8.self)
            self.text += piece
            self.pending.removeAll(keepingCapacity: true)
        }
    }
}
