/// Blanks that people do not see and YAML does not accept as spaces: tabs in empty lines, and no-break spaces from web
/// pages and chats. With these, YAML would misread the structure of the file, or take a value for a part of its key.
enum PlainSpaces {
    /// Replaces them in YAML where it needs spaces: at the beginning of a line, and after a key or a dash. All others
    /// stay. Tabs before a text stay too, as nobody knows how far they indent it.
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
        // Only after the first key: the next colon may belong to the value.
        if let index = text.indices.dropFirst().first(where: isBehindSign), text[index] != "\t" { text[index] = " " }
        return String(blanks.map { $0 == "\t" ? $0 : " " } + text)
    }

    /// A text without any blanks at its ends, unless it is in quotes.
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
