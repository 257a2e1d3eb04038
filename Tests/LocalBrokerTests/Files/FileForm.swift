import Testing

/// The encodings and line endings with which editors, shells and people save the same text.
enum FileForm: String, CaseIterable, CustomTestStringConvertible {
    case plain = "as it is"
    case mark = "with a byte order mark"
    case windows = "with Windows' line ends"
    case notepad = "with both"
    case powerShell = "in UTF-16"
    case bigEndian = "in UTF-16, big endian"
    case loneReturn = "with a lone carriage return at its end"
    case blanks = "with blanks and tabs at its line ends"
    case noEnd = "without an end of the last line"

    var testDescription: String { self.rawValue }

    func bytes(_ text: String) -> [UInt8] {
        let windows = text.replacing("\n", with: "\r\n")
        let mark = "\u{FEFF}"
        switch self {
        case .plain: return Array(text.utf8)
        case .mark: return Array((mark + text).utf8)
        case .windows: return Array(windows.utf8)
        case .notepad: return Array((mark + windows).utf8)
        case .powerShell: return (mark + windows).utf16.flatMap { [UInt8($0 & 0xFF), UInt8($0 >> 8)] }
        case .bigEndian: return (mark + windows).utf16.flatMap { [UInt8($0 >> 8), UInt8($0 & 0xFF)] }
        case .loneReturn: return Array((windows + "\r").utf8)
        case .blanks: return Array(text.replacing("\n", with: " \t\n").utf8)
        case .noEnd: return Array((text.last == "\n" ? String(text.dropLast()) : text).utf8)
        }
    }
}
