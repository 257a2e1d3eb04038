#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

/// Turns the bytes of a file into text.
package enum FileText {
    /// Decodes UTF-8 with or without a byte order mark, or UTF-16 with one.
    ///
    /// - Throws: `AccessFileError` for anything else. That includes NUL, which reveals UTF-16 without a mark.
    package static func decode(_ bytes: [UInt8]) throws(AccessFileError) -> String {
        let isUTF16: Bool = [[0xFF, 0xFE], [0xFE, 0xFF]].contains(bytes.prefix(2)) && bytes.count.isMultiple(of: 2)
        if let text = String(bytes: bytes, encoding: isUTF16 ? .utf16 : .utf8), !text.utf8.contains(0) { return text }
        var line: Int = 1
        let start: ArraySlice<UInt8> = bytes.prefix { $0 != 0 }
        _ = transcode(start.makeIterator(), from: UTF8.self, to: UTF8.self, stoppingOnError: true) {
            if $0 == 0x0A { line += 1 }
        }
        throw AccessFileError(line: line, "the text is not valid UTF-8; save the file as UTF-8")
    }
}
