import TestSupport
import Testing

@testable import DunlinAuth
@testable import DunlinFiles
@testable import LocalBroker

@Suite("The text of a file")
struct FileTextTests {
    @Test(
        "a file decodes to the same lines in UTF-8 or UTF-16, with any byte order mark or line ending",
        arguments: FileForm.allCases
    )
    func forms(form: FileForm) throws {
        let lines = ["# Grüße 🦆", "", "a: b", "ﬁn"]
        let text = try FileText.decode(form.bytes(lines.map { $0 + "\n" }.joined()))
        var read = text.split(omittingEmptySubsequences: false, whereSeparator: \.isNewline).map { line in
            var line = line
            while line.last?.isWhitespace == true { line.removeLast() }
            return String(line)
        }
        while read.last == "" { read.removeLast() }
        #expect(read == lines)
    }

    @Test(
        "any other encoding is refused with its line, even in a comment",
        arguments: [
            [0x23, 0x20, 0x47, 0x72, 0xFC, 0xDF, 0x65], [0xFF], [0xC3], [0xE2, 0x82], [0xED, 0xA0, 0x80], [0x41, 0],
        ] as [[UInt8]]
    )
    func otherEncoding(bytes: [UInt8]) {
        #expect { try FileText.decode(Array("ä\r\n".utf8) + bytes + Array("\nb\n".utf8)) } throws: {
            "\($0)" == "line 2: the text is not valid UTF-8; save the file as UTF-8"
        }
    }

    @Test(
        "UTF-16 that is truncated, invalid or without a byte order mark is refused, and so is UTF-32",
        arguments: [
            [0xFF, 0xFE, 0x41], [0xFE, 0xFF, 0xD8, 0, 0, 0x41], [0x41, 0, 0x42, 0], [0, 0x41],
            [0xFF, 0xFE, 0, 0, 0x41, 0, 0, 0],
        ] as [[UInt8]]
    )
    func invalidUTF16(bytes: [UInt8]) {
        #expect(throws: AccessFileError.self) { try FileText.decode(bytes) }
    }

    @Test("a byte order mark that is left from joining files does not become part of a name or rule")
    func joined() {
        #expect { try PasswordFile("# a\n\u{FEFF}bert:\(TestFiles.hash("b"))\n") } throws: {
            "\($0)".hasPrefix("line 2: delete the byte order mark")
        }
        #expect { try ACLFile("topic a\n\u{FEFF}topic deny a\n") } throws: {
            "\($0)".hasPrefix("line 2: delete the byte order mark")
        }
    }
}
