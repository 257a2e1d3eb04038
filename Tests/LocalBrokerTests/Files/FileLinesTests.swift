import Testing

@testable import DunlinAuth
@testable import DunlinFiles
@testable import LocalBroker

@Suite("The lines of a file")
struct FileLinesTests {
    @Test(
        "a text file is split into lines only at Unicode newlines, and only Unicode whitespace is trimmed from a line"
    )
    func unicode() {
        for code in UInt32(1)...0x3100 {
            guard let scalar = Unicode.Scalar(code) else { continue }
            let character = Character(scalar)
            let lines: [FileLines.Line] = Array(FileLines("a\(character)b"))
            let endsLine: Bool = lines.count == 2
            #expect(endsLine == character.isNewline, "\(code)")
            guard !endsLine else { continue }
            let padded: [UInt8] = Array("\(character)a\(character)".utf8)
            let isTrimmed: Bool = FileLines.trimmed(padded[...]).count == 1
            #expect(isTrimmed == character.isWhitespace, "\(code)")
        }
    }

    @Test("a file's comments and blank lines are skipped, but count towards the line numbers")
    func numbers() {
        let numbers: [Int] = FileLines("a\r\n\r\n  # b\r \nc").map { $0.number }
        #expect(numbers == [1, 5])
    }

    @Test("a password file keeps its comments and blank lines when it is parsed and written back")
    func passwordFile() throws {
        let file = try PasswordFile("# a\r\n\r\nu:x\r\n \r\n# b")
        #expect(file.description == "# a\n\nu:x\n \n# b\n")
    }
}
