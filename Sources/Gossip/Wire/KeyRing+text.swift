internal import Crypto
import Support

#if canImport(FoundationEssentials)
internal import FoundationEssentials
#else
internal import Foundation
#endif

/// Reads and writes key files. A file has one base64 key per line, or a JSON array of base64 keys like the keyring file
/// of a Serf agent.
extension KeyRing {
    /// Reads the content of a file; the first key in it is the primary one.
    ///
    /// Empty lines and those that begin with `#` are skipped. A key that is there twice counts once.
    package init(text: String) throws(KeyRingError) {
        let keys = try Self.isArray(text) ? Self.elements(text) : Self.lines(text)
        guard let first = keys.first else { throw .noKeys }
        self.init(first)
        for key in keys.dropFirst() { try self.add(key) }
    }

    /// Formats these keys like the old file content. A JSON array remains an array. In a file of lines, comments and
    /// empty lines are preserved.
    package func text(inTheFormOf old: String) -> String {
        var rest = self.keys[...]
        guard !Self.isArray(old) else {
            return "[\n" + rest.map { "  \"\($0.base64)\"" }.joined(separator: ",\n") + "\n]\n"
        }
        var lines = old.split(omittingEmptySubsequences: false, whereSeparator: \.isNewline).compactMap { line in
            Self.isKey(line) ? rest.popFirst()?.base64 : String(line)
        }
        // The text ends with a newline, after which there is no further line.
        if lines.last == "" { lines.removeLast() }
        return (lines + rest.map(\.base64)).map { $0 + "\n" }.joined()
    }

    private static func isArray(_ text: String) -> Bool { text.first { !$0.isWhitespace } == "[" }

    private static func isKey(_ line: Substring) -> Bool {
        line.first { !$0.isWhitespace }.map { $0 != "#" } ?? false
    }

    private static func lines(_ text: String) throws(KeyRingError) -> [Key] {
        var keys: [Key] = []
        for (index, line) in text.split(omittingEmptySubsequences: false, whereSeparator: \.isNewline).enumerated()
        where Self.isKey(line) {
            let words = line.split(whereSeparator: \.isWhitespace)
            guard let word = words.first, words.count == 1, let key = Key(base64: String(word)) else {
                throw .invalidLine(index + 1)
            }
            keys.append(key)
        }
        return keys
    }

    private static func elements(_ text: String) throws(KeyRingError) -> [Key] {
        guard let texts = try? JSONDecoder().decode([String].self, from: Data(text.utf8)) else { throw .invalidJSON }
        var keys: [Key] = []
        for (index, text) in texts.enumerated() {
            guard let key = Key(base64: text) else { throw .invalidElement(index + 1) }
            keys.append(key)
        }
        return keys
    }
}

extension KeyRing.Key {
    /// - Returns: nil unless the text is the base64 of 16, 24 or 32 bytes.
    package init?(base64: String) {
        guard let data = Data(base64Encoded: base64) else { return nil }
        self.init(bytes: Array(data))
    }

    /// The key in base64, as used in key files and by Serf's `-encrypt` option.
    package var base64: String { Data(self.bytes).base64EncodedString() }

    var bytes: [UInt8] { self.secret.withUnsafeBytes { Array($0) } }

    /// A public name for the key: eight hexadecimal digits that reveal nothing about it.
    package var fingerprint: String {
        SHA256.hash(data: self.bytes).prefix(4).map { $0.paddedHex() }.joined()
    }
}
