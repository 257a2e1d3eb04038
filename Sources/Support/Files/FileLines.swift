/// The lines of a text, one at a time, except blank lines and comments.
///
/// Works on UTF-8 bytes, because splitting a large file into strings takes many times its size. Line endings and
/// whitespace are those of Unicode.
package struct FileLines: Sequence, IteratorProtocol {
    package struct Line {
        /// Counted from 1.
        package let number: Int
        /// The line without its ending. The indices are offsets in the text.
        package let bytes: ArraySlice<UInt8>
        /// The offset of the following line.
        package let end: Int

        /// User names and topic filters are limited to 64 KiB, so no valid line is this long.
        private static let bytesMax: Int = 256 * 1024

        package func check() throws(AccessFileError) {
            // The mark would become an invisible part of a name.
            if self.bytes.starts(with: "\u{FEFF}".utf8) {
                throw AccessFileError(line: self.number, "delete the byte order mark, which is left from joining files")
            }
            guard self.bytes.count > Self.bytesMax else { return }
            throw AccessFileError(line: self.number, "the line is longer than \(Self.bytesMax) bytes")
        }
    }

    package let bytes: ArraySlice<UInt8>
    private var position: Int = 0
    private var number: Int = 0

    package init(_ text: String) {
        self.bytes = Array(text.utf8)[...]
    }

    package mutating func next() -> Line? {
        let bytes: ArraySlice<UInt8> = self.bytes
        while self.position < bytes.endIndex {
            let start: Int = self.position
            let first: Int = Self.skipBlanks(bytes, from: start)
            var end: Int = first
            while end < bytes.endIndex, Self.endingLength(bytes, at: end) == 0 { end += 1 }
            self.position = end < bytes.endIndex ? end + Self.endingLength(bytes, at: end) : end
            self.number += 1
            if first == end || bytes[first] == UInt8(ascii: "#") { continue }
            return Line(number: self.number, bytes: bytes[start..<end], end: self.position)
        }
        return nil
    }

    /// Part of a line without the whitespace around it.
    package static func trimmed(_ bytes: ArraySlice<UInt8>) -> ArraySlice<UInt8> {
        let start: Int = Self.skipBlanks(bytes, from: bytes.startIndex)
        var end: Int = bytes.endIndex
        while end > start {
            var last: Int = end - 1
            while last > start, UTF8.isContinuation(bytes[last]) { last -= 1 }
            guard Self.blankLength(bytes, at: last) > 0 else { break }
            end = last
        }
        return bytes[start..<end]
    }

    /// Splits part of a line at its first run of whitespace.
    package static func firstWord(_ bytes: ArraySlice<UInt8>) -> (word: String, rest: ArraySlice<UInt8>) {
        var end: Int = bytes.startIndex
        while end < bytes.endIndex, Self.blankLength(bytes, at: end) == 0 { end += 1 }
        let restStart: Int = Self.skipBlanks(bytes, from: end)
        return (String(decoding: bytes[..<end], as: UTF8.self), bytes[restStart...])
    }

    /// Whole lines as text in which each ends with a line feed.
    package static func normalized(_ bytes: ArraySlice<UInt8>) -> String {
        var result: [UInt8] = []
        result.reserveCapacity(bytes.count + 1)
        var index: Int = bytes.startIndex
        while index < bytes.endIndex {
            let length: Int = Self.endingLength(bytes, at: index)
            result.append(length == 0 ? bytes[index] : 0x0A)
            index += length == 0 ? 1 : length
        }
        if result.last != 0x0A { result.append(0x0A) }
        return String(decoding: result, as: UTF8.self)
    }

    private static func skipBlanks(_ bytes: ArraySlice<UInt8>, from start: Int) -> Int {
        var index: Int = start
        while index < bytes.endIndex {
            let length: Int = Self.blankLength(bytes, at: index)
            if length == 0 { break }
            index += length
        }
        return index
    }

    /// The length of the line ending at an offset, or 0.
    @inline(__always)
    private static func endingLength(_ bytes: ArraySlice<UInt8>, at index: Int) -> Int {
        let byte: UInt8 = bytes[index]
        if byte == 0x0D, index + 1 < bytes.endIndex, bytes[index + 1] == 0x0A { return 2 }
        if byte < 0xC2 { return byte >= 0x0A && byte <= 0x0D ? 1 : 0 }
        switch Self.codePoint(bytes, at: index) {
        case 0x85: return 2
        case 0x2028, 0x2029: return 3
        default: return 0
        }
    }

    /// The length of the tab or space character at an offset, or 0.
    @inline(__always)
    private static func blankLength(_ bytes: ArraySlice<UInt8>, at index: Int) -> Int {
        let byte: UInt8 = bytes[index]
        if byte < 0xC2 { return byte == 0x20 || byte == 0x09 ? 1 : 0 }
        switch Self.codePoint(bytes, at: index) {
        case 0xA0: return 2
        case 0x1680, 0x2000...0x200A, 0x202F, 0x205F, 0x3000: return 3
        default: return 0
        }
    }

    /// Decodes the two- or three-byte sequence that starts at an offset. Returns 0 for a longer one.
    private static func codePoint(_ bytes: ArraySlice<UInt8>, at index: Int) -> UInt32 {
        let lead: UInt8 = bytes[index]
        let end: Int = index + (lead < 0xE0 ? 2 : 3)
        guard lead < 0xF0, end <= bytes.endIndex else { return 0 }
        var code: UInt32 = UInt32(lead & 0x1F)
        for offset in (index + 1)..<end { code = code << 6 | UInt32(bytes[offset] & 0x3F) }
        return code
    }
}
