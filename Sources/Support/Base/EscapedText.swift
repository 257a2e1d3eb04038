/// Escapes untrusted text, so that it cannot forge log lines or control the reader's terminal.
extension StringProtocol {
    /// The text with control and other invisible characters escaped, as in `\u{1b}`.
    package var escaped: String { Self.escape(self.unicodeScalars) }

    /// The escaped text, truncated to 128 characters for the log.
    package var logged: String {
        let shown = self.unicodeScalars.prefix(128)
        return Self.escape(shown) + (shown.endIndex == self.unicodeScalars.endIndex ? "" : "…")
    }

    private static func escape(_ scalars: some Sequence<Unicode.Scalar>) -> String {
        scalars.reduce(into: "") { text, scalar in
            if scalar.isVisible {
                text.unicodeScalars.append(scalar)
            } else {
                text += "\\u{\(String(scalar.value, radix: 16))}"
            }
        }
    }
}

extension Unicode.Scalar {
    /// Whether the scalar is safe to print without escaping.
    package var isVisible: Bool {
        switch self.properties.generalCategory {
        case .control, .format, .lineSeparator, .paragraphSeparator, .privateUse, .surrogate, .unassigned: false
        default: true
        }
    }
}
