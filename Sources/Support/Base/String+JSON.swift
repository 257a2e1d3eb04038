extension String {
    private static let shortEscapes: [Unicode.Scalar: String] = [
        "\n": "\\n", "\r": "\\r", "\t": "\\t", "\u{8}": "\\b", "\u{c}": "\\f",
    ]

    /// This text as a JSON string literal, in which quotes, backslashes and characters below U+0020 are escaped.
    package var quotedJSON: String {
        var text = "\""
        for scalar in self.unicodeScalars {
            if scalar.value < 0x20 {
                text += Self.shortEscapes[scalar] ?? scalar.jsonEscape
            } else {
                if scalar == "\"" || scalar == "\\" { text += "\\" }
                text.unicodeScalars.append(scalar)
            }
        }
        return text + "\""
    }

    /// This JSON text with invisible characters replaced by `\u` escapes. Line breaks are kept, because in encoded JSON
    /// they occur only between values.
    package var escapedJSON: String {
        self.unicodeScalars.reduce(into: "") { text, scalar in
            if scalar.isVisible || scalar == "\n" {
                text.unicodeScalars.append(scalar)
            } else {
                text += scalar.jsonEscape
            }
        }
    }
}

extension Unicode.Scalar {
    fileprivate var jsonEscape: String { self.utf16.map { "\\u" + $0.paddedHex() }.joined() }
}
