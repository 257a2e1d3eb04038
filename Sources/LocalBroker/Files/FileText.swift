/// The text of a file, however it was saved.
///
/// Reads UTF-8 and UTF-16, with or without a byte order mark. Anything else, such as an umlaut in an old code page, is
/// not guessed: each damaged byte becomes a private character. So a reader finds damage where it matters, and damage in
/// a comment is written back as it was.
package enum FileText {
    /// What to do about damaged text.
    package static let advice = "the text is not valid UTF-8; save the file as UTF-8"

    /// Private-use characters that stand for damaged bytes.
    private static let damage: ClosedRange<UInt32> = 0x10_F700...0x10_F7FF

    /// Decodes the bytes of a file, whatever they are.
    package static func decode(_ bytes: [UInt8]) -> String {
        // Nearly every file is plain UTF-8. 0xEF may begin a byte order mark, also in the middle.
        if !bytes.contains(0), !bytes.contains(0xEF), let text = String(validating: bytes, as: UTF8.self) {
            return text
        }
        var decoder = Decoder()
        if let isLittleEndian = Self.isLittleEndianUTF16(bytes) {
            decoder.appendUTF16(bytes, isLittleEndian: isLittleEndian)
        } else {
            decoder.appendUTF8(bytes)
        }
        return String(decoder.text)
    }

    /// Encodes a text for saving: as UTF-8, with damaged bytes as they were.
    package static func encode(_ text: String) -> [UInt8] {
        guard Self.isDamaged(text) else { return Array(text.utf8) }
        return text.unicodeScalars.flatMap { scalar in
            Self.damage.contains(scalar.value) ? [UInt8(truncatingIfNeeded: scalar.value)] : Array(scalar.utf8)
        }
    }

    /// Whether some bytes of the text were damaged.
    package static func isDamaged(_ text: some StringProtocol) -> Bool {
        text.unicodeScalars.contains { Self.damage.contains($0.value) }
    }

    /// Finds damage outside of comments.
    ///
    /// - Parameter hasComments: whether lines that begin with `#` are comments.
    /// - Throws: `AccessFileError` with the number of the first such line.
    package static func requireIntact(_ text: String, hasComments: Bool) throws(AccessFileError) {
        guard Self.isDamaged(text) else { return }
        for (index, line) in text.split(omittingEmptySubsequences: false, whereSeparator: \.isNewline).enumerated() {
            let isComment = hasComments && line.first { !$0.isWhitespace } == "#"
            if !isComment, Self.isDamaged(line) { throw AccessFileError(line: index + 1, Self.advice) }
        }
    }

    /// Whether UTF-16 text has the low byte first; nil if it is not UTF-16. Without a byte order mark, a NUL beside the
    /// first character tells: files that are read here begin with an ASCII character, and contain no NUL in UTF-8.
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
        private(set) var text = String.UnicodeScalarView()
        private var isAtLineStart = true

        mutating func appendUTF8(_ bytes: [UInt8]) {
            var rest = bytes.makeIterator()
            var parser = Unicode.UTF8.ForwardParser()
            var position = 0
            while true {
                switch parser.parseScalar(from: &rest) {
                case .valid(let encoded):
                    position += encoded.count
                    self.append(Unicode.UTF8.decode(encoded))
                case .error(let length):
                    for byte in bytes[position..<position + length] { self.append(damaged: byte) }
                    position += length
                case .emptyInput: return
                }
            }
        }

        mutating func appendUTF16(_ bytes: [UInt8], isLittleEndian: Bool) {
            let units = stride(from: 0, to: bytes.count - 1, by: 2).map { index in
                let (first, second) = (UInt16(bytes[index]), UInt16(bytes[index + 1]))
                return isLittleEndian ? second << 8 | first : first << 8 | second
            }
            // An unpaired surrogate becomes the replacement character.
            for scalar in String(decoding: units, as: UTF16.self).unicodeScalars {
                if scalar == "\u{FFFD}" { self.append(damaged: 0xFF) } else { self.append(scalar) }
            }
            if !bytes.count.isMultiple(of: 2), let last = bytes.last { self.append(damaged: last) }
        }

        private mutating func append(_ scalar: Unicode.Scalar) {
            // If files were joined, each may have brought its byte order mark.
            if scalar == "\u{FEFF}", self.isAtLineStart { return }
            guard scalar.value != 0 else { return self.append(damaged: 0) }
            self.isAtLineStart = scalar == "\n" || scalar == "\r"
            self.text.append(scalar)
        }

        private mutating func append(damaged byte: UInt8) {
            self.isAtLineStart = false
            self.text.append(Unicode.Scalar(FileText.damage.lowerBound + UInt32(byte)) ?? "\u{FFFD}")
        }
    }
}
