import Support
import Testing

@Suite("JSON strings")
struct JSONStringTests {
    @Test("quoting a string for JSON escapes its quotation marks, backslashes and control characters")
    func quoted() {
        let text = "\"\\\n\u{1B}/é"
        #expect(text.quotedJSON == #""\"\\\n\u001b/é""#)
    }
}
