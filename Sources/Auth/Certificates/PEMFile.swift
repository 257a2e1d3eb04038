package import DunlinFiles
import Support
import SwiftASN1

/// The blocks of a PEM file (RFC 7468). The parser accepts what occurs in practice: surrounding text, indentation and
/// lines of any length.
///
/// The libraries accept only the strict form and skip anything else, so blocks are converted to that form. An error in
/// a block is reported only when the block is used.
package struct PEMFile {
    package struct Block {
        /// What the block contains, such as "CERTIFICATE".
        package var label: String
        /// The number of the block's first line, counted from 1.
        package var line: Int
        /// The bytes between the BEGIN and END lines; nil if the END line is missing.
        fileprivate var body: ArraySlice<UInt8>?

        /// Whether the block needs a passphrase.
        package var isEncrypted: Bool {
            // OpenSSL's older format marks encryption with a header in the block: "Proc-Type: 4,ENCRYPTED".
            self.label == "ENCRYPTED PRIVATE KEY" || PEMFile.find(Array(",ENCRYPTED".utf8), in: self.body ?? []) != nil
        }

        /// The block in its strict form.
        ///
        /// - Throws: `AccessFileError` with the block's first line if the block is corrupt.
        package func text() throws(AccessFileError) -> String {
            let content: [UInt8] = try self.content()
            guard content.count <= PEMFile.documentBytesMax else { throw self.corrupt }
            return PEMDocument(type: self.label, derBytes: content).pemString + "\n"
        }

        /// The block's content in DER.
        package func content() throws(AccessFileError) -> [UInt8] {
            guard let body else {
                throw AccessFileError(
                    line: self.line,
                    "the PEM block \(self.label) has no END line; the file is truncated"
                )
            }
            var content: [UInt8] = []
            content.reserveCapacity(body.count / 4 * 3)
            var digits: [UInt8] = []
            var index: Int = body.startIndex
            while index < body.endIndex {
                let byte: UInt8 = body[index]
                index += 1
                // Blocks from a variable or from JSON have line ends written as \n.
                if byte == UInt8(ascii: "\\"), index < body.endIndex, body[index] == UInt8(ascii: "n") {
                    index += 1
                } else if byte > 0x20 {
                    digits.append(byte)
                }
                // Decoding in pieces avoids several copies of a large revocation list.
                guard digits.count == 65_536 || (index == body.endIndex && !digits.isEmpty) else { continue }
                guard let piece: [UInt8] = Base64.decode(String(decoding: digits, as: UTF8.self)) else {
                    throw self.corrupt
                }
                content += piece
                digits.removeAll(keepingCapacity: true)
            }
            guard !content.isEmpty else { throw self.corrupt }
            return content
        }

        package var corrupt: AccessFileError {
            AccessFileError(
                line: self.line,
                "the PEM block \(self.label) is corrupt or of an unsupported type"
            )
        }
    }

    /// The maximum number of blocks. It is limited because BoringSSL's time to load CA certificates grows with the
    /// square of their number.
    private static let blocksMax: Int = 5000
    /// The size limit for one certificate or key.
    private static let documentBytesMax: Int = 128 * 1024

    package private(set) var blocks: [Block] = []

    package init(_ text: String) {
        self.init(utf8: Array(text.utf8), limit: .max)
    }

    /// Reads the bytes of a file that may be large.
    package init(contents: [UInt8]) throws(AccessFileError) {
        guard let text: String = try? FileText.decode(contents) else {
            throw AccessFileError("it is not PEM; convert other formats with openssl, and save text as UTF-8")
        }
        self.init(utf8: Array(text.utf8), limit: Self.blocksMax + 1)
        guard self.blocks.count <= Self.blocksMax else {
            throw AccessFileError("too many PEM blocks; the maximum is \(Self.blocksMax)")
        }
    }

    private init(utf8 bytes: [UInt8], limit: Int) {
        let (begin, dashes) = (Array("-----BEGIN ".utf8), Array("-----".utf8))
        var (position, line) = (0, 1)
        while self.blocks.count < limit, let start = Self.find(begin, in: bytes[position...]) {
            line += Self.lineEnds(in: bytes[position..<start.lowerBound])
            // Accept only the characters of a label. If the closing dashes are missing, key material may follow, and
            // labels appear in error messages.
            let head: ArraySlice<UInt8> = bytes[start.upperBound...].prefix(256)
            let label = head.prefix { (0x20...0x5A).contains($0) && $0 != UInt8(ascii: "-") }
            var block = Block(label: String(decoding: label.prefix(40), as: UTF8.self), line: line)
            position = label.endIndex
            // The next dashes must belong to the END line, which need not be on a line of its own.
            let last = dashes + Array("END ".utf8) + label + dashes
            if bytes[position...].starts(with: dashes),
                let end = Self.find(dashes, in: bytes[(position + dashes.count)...]),
                bytes[end.lowerBound...].starts(with: last)
            {
                block.body = bytes[(position + dashes.count)..<end.lowerBound]
                position = end.lowerBound + last.count
            }
            line += Self.lineEnds(in: bytes[start.lowerBound..<position])
            self.blocks.append(block)
        }
    }

    /// The first few distinct labels, for messages.
    package var labels: String {
        var labels: [String] = []
        for block in self.blocks where labels.count < 8 && !labels.contains(block.label) { labels.append(block.label) }
        return labels.joined(separator: ", ")
    }

    /// The standard library's `firstRange(of:)` is not specialized for bytes, and is too slow for large files.
    private static func find(_ pattern: [UInt8], in bytes: ArraySlice<UInt8>) -> Range<Int>? {
        let length: Int = pattern.count
        var start: Int = bytes.startIndex
        while start + length <= bytes.endIndex {
            var matched: Int = 0
            while matched < length, bytes[start + matched] == pattern[matched] { matched += 1 }
            if matched == length { return start..<(start + length) }
            start += 1
        }
        return nil
    }

    private static func lineEnds(in bytes: ArraySlice<UInt8>) -> Int {
        max(bytes.count { $0 == UInt8(ascii: "\n") }, bytes.count { $0 == UInt8(ascii: "\r") })
    }
}
