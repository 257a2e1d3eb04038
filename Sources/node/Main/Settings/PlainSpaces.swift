/// Replaces invisible whitespace that YAML does not accept as spaces: tabs in empty lines, and no-break spaces pasted
/// from web pages and chats. YAML would otherwise misread the file's structure, or take a value for part of its key.
enum PlainSpaces {
    /// Replaces such whitespace only where YAML needs spaces: at the start of a line, and after a key or a dash. Tabs
    /// that indent text are kept, because their width is unknown.
    static func replaced(in yaml: String) -> String {
        guard yaml.unicodeScalars.contains(where: { $0 == "\t" || ($0 != " " && Self.isSpace($0)) }) else {
            return yaml
        }
        let lines = yaml.split(omittingEmptySubsequences: false) { $0 == "\n" || $0 == "\r\n" || $0 == "\r" }
        return lines.map(Self.line).joined(separator: "\n")
    }

    private static func line(_ line: Substring) -> String {
        let blanks = line.prefix(while: \.isWhitespace)
        var text = Array(line[blanks.endIndex...])
        guard let first = text.first, first != "#" else { return String(text) }
        let isBehindSign = { (index: Int) in
            text[index].isWhitespace && (text[index - 1] == ":" || index == 1 && first == "-")
        }
        // Only the first such whitespace is replaced, because a later colon may belong to the value.
        if let index = text.indices.dropFirst().first(where: isBehindSign), text[index] != "\t" { text[index] = " " }
        return String(blanks.map { $0 == "\t" ? $0 : " " } + text)
    }

    /// The scalar's text, trimmed of whitespace unless it is quoted.
    static func text(of scalar: YAMLNode.Scalar) -> String {
        guard scalar.isPlain else { return scalar.string }
        var text = scalar.string.drop(while: \.isWhitespace)
        while text.last?.isWhitespace == true { text.removeLast() }
        return String(text)
    }

    private static func isSpace(_ scalar: Unicode.Scalar) -> Bool {
        scalar.properties.generalCategory == .spaceSeparator
    }
}
