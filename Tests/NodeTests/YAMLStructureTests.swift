import Testing

@testable import node

@Suite("Aliases, documents and depth in a YAML file")
struct YAMLStructureTests {
    private static let tooMuch = "f line 1: the file has too many levels or entries"

    private static func read(_ yaml: String) throws -> SettingLayer {
        ConfigurationFile.read(yaml, path: "f", try SettingCatalogue.standard.get())
    }

    @Test("if a YAML anchor is defined several times, an alias refers to the latest definition that is complete")
    func alias() throws {
        let layer = try Self.read("name: &a n1\njoin: &a [*a, &a n2, *a]")
        #expect(layer.problems == [])
        #expect(layer.entries.map(\.values) == [["n1"], ["n1", "n2", "n2"]])
    }

    @Test(
        "a YAML error such as an undefined alias, a duplicate key or a second document is reported with its line",
        arguments: [
            ("join: &a [*a]", "f line 1: found undefined alias (column 11)"),
            ("&a\ngossip: *a", "f line 2: found undefined alias (column 9)"),
            ("name: a\n---\nname: b", "f line 2: the file must contain only one YAML document (column 1)"),
            ("b: 1\na: 1\nb: 2\na: 2", "f line 4: a is already set on line 2"),
            ("# üüüüüüüü\r\nname: \0\n\n\n", "f line 2: control characters are not allowed"),
        ]
    )
    func mistakes(yaml: String, problem: String) throws {
        #expect(try Self.read(yaml).problems == [problem])
    }

    @Test("the YAML merge key << is reported as an unknown setting")
    func merge() throws {
        #expect(
            try Self.read("<<: {name: a}").problems.first?.hasPrefix("f line 1: unknown setting <<-name") == true
        )
    }

    @Test("an escaped NUL does not end a YAML string")
    func nul() throws {
        #expect(try YAMLComposer.compose(#""a\0b""#)?.scalar?.string == "a\0b")
    }

    @Test(
        "YAML with 100,000 levels of nesting is refused, in both flow and block style",
        arguments: ["[", "{a: ", "- ", "? "]
    )
    func deep(opening: String) throws {
        #expect(try Self.read(String(repeating: opening, count: 100_000)).problems == [Self.tooMuch])
    }

    @Test("a YAML file that nests too deeply through a chain of aliases is refused")
    func chain() throws {
        let yaml = "join: [&a x" + String(repeating: ", &a [*a]", count: 100_000) + "]"
        #expect(try Self.read(yaml).problems == [Self.tooMuch])
    }

    @Test("a YAML key that is a list of nested aliases is refused without expanding the aliases")
    func bombAsKey() throws {
        let yaml = "? [&a x" + String(repeating: ", &a [*a, *a]", count: 100) + "]\n: 1"
        #expect(try Self.read(yaml).problems == ["f line 1: a key must be a string"])
    }

    @Test("a YAML file with thousands of aliases of a long string is refused")
    func longText() throws {
        let yaml = "join: [&a \(String(repeating: "x", count: 500_000))\(String(repeating: ", *a", count: 9000))]"
        #expect(try Self.read(yaml).problems == [Self.tooMuch])
    }
}
