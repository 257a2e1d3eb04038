import Support
import SwiftASN1

/// The blocks of a PEM file (RFC 7468) as they are found in practice: with text around them, indented, with lines of
/// any length.
///
/// The libraries accept only strict forms, and skip anything else. So blocks are brought into that form. An error in a
/// block is reported when the block is needed.
struct PEMFile {
    struct Block {
        /// What the block contains, such as "CERTIFICATE".
        var label: String
        /// The number of its first line, from 1.
        var line: Int
        /// What is between its first and last line; nil if the last one is missing.
        fileprivate var body: ArraySlice<UInt8>?

        /// Whether a passphrase is needed to read it.
        var isEncrypted: Bool {
            // An older form of OpenSSL has a header in the block instead: "Proc-Type: 4,ENCRYPTED".
            self.label == "ENCRYPTED PRIVATE KEY" || self.body?.firstRange(of: Array(",ENCRYPTED".utf8)) != nil
        }

        /// The block in its strict form.
        ///
        /// - Throws: `AccessFileError` with the line where it begins if it is damaged.
        func text() throws(AccessFileError) -> String {
            PEMDocument(type: self.label, derBytes: try self.content()).pemString + "\n"
        }

        /// The same in DER.
        func content() throws(AccessFileError) -> [UInt8] {
            guard let body else {
                throw AccessFileError(
                    line: self.line,
                    "the PEM block \(self.label) has no END line; the file is truncated"
                )
            }
            // Blocks from a variable or from JSON have line ends written as \n.
            let digits = String(decoding: body.filter { $0 > 0x20 }, as: UTF8.self).replacing("\\n", with: "")
            guard let content = Base64.decode(digits), !content.isEmpty else { throw self.damaged }
            return content
        }

        var damaged: AccessFileError {
            AccessFileError(
                line: self.line,
                "the PEM block \(self.label) is corrupt or of an unsupported type"
            )
        }
    }

    private(set) var blocks: [Block] = []

    init(_ text: String) {
        let bytes = Array(text.utf8)
        let (begin, dashes) = (Array("-----BEGIN ".utf8), Array("-----".utf8))
        var (position, line) = (0, 1)
        while let start = bytes[position...].firstRange(of: begin) {
            line += Self.lineEnds(in: bytes[position..<start.lowerBound])
            // Accept only capital letters and the like: if dashes are missing, a key may follow, and labels appear in
            // messages.
            let label = bytes[start.upperBound...].prefix { (0x20...0x5A).contains($0) && $0 != UInt8(ascii: "-") }
            var block = Block(label: String(decoding: label.prefix(40), as: UTF8.self), line: line)
            position = label.endIndex
            // The next dashes must be those of the last line. Line ends around it are not needed.
            let last = dashes + Array("END ".utf8) + label + dashes
            if bytes[position...].starts(with: dashes),
                let end = bytes[(position + dashes.count)...].firstRange(of: dashes),
                bytes[end.lowerBound...].starts(with: last)
            {
                block.body = bytes[(position + dashes.count)..<end.lowerBound]
                position = end.lowerBound + last.count
            }
            line += Self.lineEnds(in: bytes[start.lowerBound..<position])
            self.blocks.append(block)
        }
    }

    /// The labels of all blocks, each once, for messages.
    var labels: String {
        var labels: [String] = []
        for block in self.blocks where !labels.contains(block.label) { labels.append(block.label) }
        return labels.joined(separator: ", ")
    }

    private static func lineEnds(in bytes: ArraySlice<UInt8>) -> Int {
        max(bytes.count { $0 == UInt8(ascii: "\n") }, bytes.count { $0 == UInt8(ascii: "\r") })
    }
}
