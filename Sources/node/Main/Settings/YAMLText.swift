import Support

/// Writes values so that a settings file yields them unchanged.
enum YAMLText {
    static func list(_ values: [String]) -> String {
        "[\(values.map { Self.scalar($0, reserved: ",[]{}?") }.joined(separator: ", "))]"
    }

    /// Quotes the text only if YAML would otherwise read something else.
    ///
    /// - Parameter reserved: characters that need quotes wherever they are.
    static func scalar(_ text: String, reserved: String = "") -> String {
        guard text.unicodeScalars.allSatisfy(\.isVisible) else { return text.quotedJSON.escapedJSON }
        let isPlain: Bool =
            text.first.map { !"-?:,[]{}#&*!|>'\"%@`~ ".contains($0) } == true && !": ".contains(text.last ?? " ")
            && !text.contains(": ") && !text.contains(" #") && text.lowercased() != "null"
            && !text.contains { reserved.contains($0) || $0.isWhitespace && $0 != " " }
        return isPlain ? text : "'\(text.replacing("'", with: "''"))'"
    }
}
