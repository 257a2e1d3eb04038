import Support
import Testing

@Suite("JSON strings")
struct JSONStringTests {
    @Test("quoting a string for JSON escapes its quotation marks, backslashes and control characters")
    func quoted() {
        let text = "\"\\\n\u{1B}/é"
        #expect(text.quotedJSON() == #""\"\\\u000a\u001b/é""#)
        #expect(text.quotedJSON(uppercase: true) == #""\"\\\u000A\u001B/é""#)
        #expect(text.quotedJSON(shortEscapes: ["\n": "\\n"]) == #""\"\\\n\u001b/é""#)
    }
}
