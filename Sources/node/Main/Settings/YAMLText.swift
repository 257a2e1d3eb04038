import Support

/// Writes values on one line, so that a settings file yields them unchanged.
enum YAMLText {
    static func list(_ values: [String]) -> String { "[\(values.map(Self.item).joined(separator: ", "))]" }

    /// A value that is valid anywhere, also within brackets or braces.
    static func item(_ text: String) -> String {
        let isSimple: Bool = text.allSatisfy { $0.isASCII && ($0.isLetter || $0.isNumber || "/._-+#$".contains($0)) }
        return isSimple && text.first != "#" && !["", "-", "null"].contains(text.lowercased())
            ? text : Self.quoted(text)
    }

    /// The whole value of a key. It is quoted only if YAML would otherwise read something else.
    static func scalar(_ text: String) -> String {
        let isPlain: Bool =
            text.first.map { !"-?:,[]{}#&*!|>'\"%@`~ ".contains($0) } == true && !": ".contains(text.last ?? " ")
            && !text.contains(": ") && !text.contains(" #") && text.lowercased() != "null"
            && text.unicodeScalars.allSatisfy(Self.needsNoEscape)
        return isPlain ? text : Self.quoted(text)
    }

    private static func quoted(_ text: String) -> String {
        var quoted: String = "\""
        for scalar in text.unicodeScalars {
            if scalar == "\"" || scalar == "\\" { quoted += "\\" }
            quoted += Self.needsNoEscape(scalar) ? String(scalar) : "\\U" + scalar.value.paddedHex()
        }
        return quoted + "\""
    }

    private static func needsNoEscape(_ scalar: Unicode.Scalar) -> Bool {
        (0x20...0x7e).contains(scalar.value) || scalar.properties.isAlphabetic
    }
}
