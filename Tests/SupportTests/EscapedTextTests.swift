import Support
import Testing

@Suite("Escaping untrusted text")
struct EscapedTextTests {
    @Test("line breaks and terminal control characters in untrusted text are replaced with escape sequences")
    func escaped() {
        #expect("sensor 7/ä".escaped == "sensor 7/ä")
        #expect("a\n2026 critical\u{1B}[2J\u{2028}".escaped == "a\\u{a}2026 critical\\u{1b}[2J\\u{2028}")
        #expect("\u{202E}\u{E000}".logged == "\\u{202e}\\u{e000}")
    }

    @Test("untrusted text is truncated to 128 characters for the log")
    func logged() {
        let long = String(repeating: "é", count: 128)
        #expect(long.logged == long)
        #expect((long + "é").logged == long + "…")
        #expect((long + "é").escaped == long + "é")
    }
}
