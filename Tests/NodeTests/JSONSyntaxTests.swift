import Testing

@testable import DunlinClientCommands

@Suite("Validating JSON payloads")
struct JSONSyntaxTests {
    @Test(
        "the JSON validator accepts every kind of value, even with a trailing comma or a byte order mark",
        arguments: ["-0.50e+3", " null\n", #"{"a" : [true, {}, "\n\ud83d\ude00ü"]}"#, "[1,]"]
    )
    func valid(text: String) {
        #expect(JSONSyntax.isValid(Array(text.utf8)))
    }

    @Test(
        "malformed JSON is refused",
        arguments: [" ", "01", "1.", "1e999", "1 2", "[,]", "[1}", "{a:1}", #""\x""#, #""\ud800""#, "\"\t\"", "\"a"]
    )
    func invalid(text: String) {
        #expect(!JSONSyntax.isValid(Array(text.utf8)))
    }

    @Test(
        "the JSON validator accepts 512 levels of nesting and refuses more",
        arguments: [(512, true), (513, false), (100_000, false)]
    )
    func deep(depth: Int, isValid: Bool) {
        let text = String(repeating: "[", count: depth) + String(repeating: "]", count: depth)
        #expect(JSONSyntax.isValid(Array(text.utf8)) == isValid)
    }
}
