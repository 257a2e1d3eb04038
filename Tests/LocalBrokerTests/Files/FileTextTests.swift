import TestSupport
import Testing

@testable import DunlinFiles
@testable import LocalBroker

@Suite("The text of a file")
struct FileTextTests {
    @Test(
        "a file decodes to the same lines in UTF-8 or UTF-16, with any byte order mark or line ending",
        arguments: FileForm.allCases
    )
    func forms(form: FileForm) {
        let lines = ["# Grüße 🦆", "", "a: b", "ﬁn"]
        let text = FileText.decode(form.bytes(lines.map { $0 + "\n" }.joined()))
        var read = text.split(omittingEmptySubsequences: false, whereSeparator: \.isNewline).map { line in
            var line = line
            while line.last?.isWhitespace == true { line.removeLast() }
            return String(line)
        }
        while read.last == "" { read.removeLast() }
        #expect(read == lines)
        #expect(!FileText.isCorrupt(text))
    }

    /// "# Grüße" in Latin-1, and other byte sequences that are not valid text.
    static let corrupt: [[UInt8]] = [
        [0x23, 0x20, 0x47, 0x72, 0xFC, 0xDF, 0x65], [0xFF], [0xC3], [0xE2, 0x82], [0xED, 0xA0, 0x80], [0x41, 0x42, 0],
    ]

    @Test("invalid UTF-8 in a text file is detected, and is written back unchanged", arguments: corrupt)
    func corruption(bytes: [UInt8]) {
        let text = FileText.decode(Array("a\n".utf8) + bytes + Array("\nb ä\n".utf8))
        #expect(FileText.isCorrupt(text))
        #expect(FileText.encode(text) == Array("a\n".utf8) + bytes + Array("\nb ä\n".utf8))
    }

    @Test("invalid UTF-8 is tolerated in a file's comments, and reported with its line number elsewhere")
    func comment() throws {
        let latin: [UInt8] = [0x47, 0x72, 0xFC, 0xDF, 0x65]
        let comment = FileText.decode(Array("a\n  # ".utf8) + latin + Array("\r\nb\n".utf8))
        try FileText.requireIntact(comment, hasComments: true)
        #expect { try FileText.requireIntact(comment, hasComments: false) } throws: {
            ($0 as? AccessFileError)?.line == 2
        }
        let text = FileText.decode(Array("# a\r\nb\r\n".utf8) + latin)
        #expect { try FileText.requireIntact(text, hasComments: true) } throws: {
            "\($0)" == "line 3: \(FileText.advice)"
        }
    }

    @Test("a text file counts as corrupt if it mixes UTF-8 with UTF-16, or has truncated or invalid UTF-16")
    func mixed() {
        let appended = FileText.decode(Array("a\nb\n".utf8) + FileForm.unmarked.bytes("c:d\n"))
        #expect { try FileText.requireIntact(appended, hasComments: true) } throws: {
            ($0 as? AccessFileError)?.line == 3
        }
        for bytes in [[0xFF, 0xFE, 0x41], [0xFE, 0xFF, 0xD8, 0, 0, 0x41], [0xFF, 0xFE, 0, 0]] as [[UInt8]] {
            #expect(FileText.isCorrupt(FileText.decode(bytes)))
        }
    }

    @Test("decoding arbitrary bytes as a text file never crashes, and yields at most one character per byte")
    func anything() {
        var generator = SplitMix64(seed: 7)
        let bytes: [UInt8] = [0, 0x0A, 0x0D, 0x41, 0xBB, 0xBC, 0xBF, 0xC3, 0xD8, 0xED, 0xEF, 0xFE, 0xFF]
        for _ in 0..<20_000 {
            let content = (0..<Int.random(in: 0...9, using: &generator)).compactMap { _ in
                bytes.randomElement(using: &generator)
            }
            #expect(FileText.decode(content).unicodeScalars.count <= content.count, "\(content)")
        }
    }
}
