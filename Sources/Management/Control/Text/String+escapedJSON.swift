import Support

extension String {
    /// This JSON text with invisible characters replaced by `\u` escapes. Line breaks are kept, because in encoded JSON
    /// they occur only between values.
    package var escapedJSON: String {
        self.unicodeScalars.reduce(into: "") { text, scalar in
            if scalar.isVisible || scalar == "\n" {
                text.unicodeScalars.append(scalar)
            } else {
                for unit in String(scalar).utf16 {
                    let digits = String(unit, radix: 16)
                    text += "\\u" + String(repeating: "0", count: 4 - digits.count) + digits
                }
            }
        }
    }
}
