import Testing

@testable import DunlinControl

@Suite("The table of keys")
struct KeyTableTests {
    private static func entry(_ name: String, _ keys: [String]) -> KeyRequest.Entry {
        KeyRequest.Entry(name: name, outcome: .done, message: nil, keys: keys)
    }

    @Test("the table of cluster keys shows on how many nodes each key is primary, and which nodes lack it")
    func table() {
        let unresponsive = KeyRequest.Entry(name: "n4", outcome: .unresponsive, message: "it did not answer", keys: nil)
        let response = KeyRequest.Response(
            node: "n1",
            key: nil,
            members: [
                Self.entry("n1", ["aa", "bb"]), Self.entry("n2", ["bb", "aa"]), Self.entry("n3", ["aa"]), unresponsive,
            ]
        )
        let rows = response.table.split(separator: "\n").map(String.init)
        #expect(rows[1] == "aa   2           3 of 4")
        #expect(rows[2] == "bb   1           2 of 4; missing on n3")
        #expect(!response.isComplete)
        #expect(response.messages == ["n4: it did not answer"])
    }
}
