extension String {
    /// This text as a JSON string literal, in which quotes, backslashes and characters below U+0020 are escaped.
    ///
    /// The parameters choose between equivalent escapes, because existing output formats must not change.
    ///
    /// - Parameters:
    ///   - shortEscapes: what to write instead of a `\u` escape, such as `\n` for a line feed.
    ///   - uppercase: whether the digits of a `\u` escape are in upper case.
    package func quotedJSON(shortEscapes: [Unicode.Scalar: String] = [:], uppercase: Bool = false) -> String {
        var text = "\""
        for scalar in self.unicodeScalars {
            if scalar.value < 0x20 {
                text += shortEscapes[scalar] ?? scalar.jsonEscape(uppercase: uppercase)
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
                text += scalar.jsonEscape(uppercase: false)
            }
        }
    }
}

extension Unicode.Scalar {
    fileprivate func jsonEscape(uppercase: Bool) -> String {
        self.utf16.map { "\\u" + $0.paddedHex(uppercase: uppercase) }.joined()
    }
}
