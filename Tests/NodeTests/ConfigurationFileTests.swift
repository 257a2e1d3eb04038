import LocalBroker
import Support
import Testing

@testable import DunlinFiles
@testable import node

@Suite("Settings from a YAML file")
struct ConfigurationFileTests {
    private static func read(_ yaml: String) throws -> SettingLayer {
        ConfigurationFile.read(yaml, path: "f", try SettingCatalogue.standard.get())
    }

    @Test(
        "a key in the settings file may be flat, dotted or nested",
        arguments: [
            "gossip-port: 5", "gossip.port: 5", "gossip: {port: 5}", "gossip:\n  port: 5", "{gossip: {port: '5'}}",
        ]
    )
    func forms(yaml: String) throws {
        let layer = try Self.read(yaml)
        #expect(layer.problems == [])
        #expect(layer.entries.map(\.key) == ["gossip-port"])
        #expect(layer.entries.map(\.values) == [["5"]])
    }

    @Test(
        "a settings file that is empty or has only empty sections is valid",
        arguments: ["", "# nothing\n", "---\n", "~", "{}", "gossip:\n", "join: []"]
    )
    func empty(yaml: String) throws {
        let layer = try Self.read(yaml)
        #expect(layer.problems == [])
        #expect(layer.entries.allSatisfy { $0.values.isEmpty })
    }

    @Test("values such as off and 007 in the settings file are read as strings, not as booleans or numbers")
    func words() throws {
        let layer = try Self.read("gossip-port: off\nname: 007\nlink: {compression: off}\nlog-level: debug")
        #expect(layer.problems == [])
        #expect(layer.entries.map(\.values) == [["off"], ["007"], ["off"], ["debug"]])
    }

    @Test(
        "an error in the settings file gives its line and says how to fix it",
        arguments: [
            ("bind: 127.0.0.1\nmqtt-prot: 1", "f line 2: unknown setting mqtt-prot; did you mean mqtt-port?"),
            ("gossip:\n  prot: 1", "f line 2: unknown setting gossip-prot; did you mean gossip-port?"),
            ("name:", "f line 1: name has no value; remove it to use the default"),
            ("name: ~", "f line 1: name has no value; remove it to use the default"),
            ("gossip-port: 1\ngossip:\n  port: 2", "f line 3: gossip-port is already set on line 1"),
            ("mqtt-port: [1, 2]", "f line 1: mqtt-port takes one value"),
            ("mqtt-port: {a: 1}", "f line 1: mqtt-port takes one value"),
            ("join: {a: 1}", "f line 1: join takes a list of strings; each is \(HostPort.valid)"),
            ("join: [a, [b]]", "f line 1: join takes a list of strings; each is \(HostPort.valid)"),
            ("join: [a, ~]", "f line 1: join takes a list of strings; each is \(HostPort.valid)"),
            ("allow-public: maybe", "f line 1: allow-public: 'maybe' is not valid; expected true or false"),
            (
                "config: other.yaml",
                "f line 1: config cannot be set in a configuration file: use --config or DUNLIN_CONFIG"
            ),
            ("[1]: x", "f line 1: a key must be a string"),
            ("- mqtt-port", "f line 1: the file must consist of keys and values, such as \"mqtt-port: 1883\""),
            ("name: a\nbind: b\n\"name\" : c", "f line 3: name is already set on line 1"),
            ("gossip:\n  port: 1\n  port: 2", "f line 3: port is already set on line 2"),
            ("{name: a, name: b}", "f line 1: name is set twice"),
            ("mqtt:\n\tport: 1", "f line 2: YAML does not allow indentation with tabs; use spaces"),
            ("join:\n  - a\n\t- b", "f line 3: YAML does not allow indentation with tabs; use spaces"),
            (
                "```yaml\nmqtt-port: 1\n```",
                "f line 1: ``` is a Markdown code fence, not YAML; delete the line"
            ),
            (
                "response-information: %c/a",
                "f line 1: a string that starts with this character must be quoted (column 23)"
            ),
            ("name: a\nmqtt-port:1\nbind: b", "f line 2: a space is missing after the colon in mqtt-port:1"),
            ("mqtt:\n  port:1", "f line 2: a space is missing after the colon in port:1"),
            ("mqtt:\n  port:1\n  bind: b", "f line 2: a space is missing after the colon in port:1"),
            ("# a\nname: a\u{1}", "f line 2: control characters are not allowed"),
            ("DUNLIN_MQTT_PORT: 1", "f line 1: unknown setting DUNLIN_MQTT_PORT; did you mean mqtt-port?"),
            ("--mqtt_port: 1", "f line 1: unknown setting --mqtt_port; did you mean mqtt-port?"),
        ]
    )
    func mistakes(yaml: String, problem: String) throws {
        let layer = try Self.read(yaml)
        #expect(layer.problems == [problem])
    }

    @Test("an invalid value in the settings file is reported with its line and the values that the flag accepts")
    func wrongValue() throws {
        let layer = try Self.read("\nmax-packet-size: 12")
        let problem = try #require(layer.problems.first)
        let valid = "a size from 256 to 268435455 bytes, with an optional K, M or G suffix, such as 64M"
        #expect(problem == "f line 2: max-packet-size: '12' is not valid; expected \(valid); did you mean 12K or 12M?")
    }

    @Test(
        "a size in the settings file that seems to lack its unit is refused, and the error suggests one",
        arguments: [
            ("memory-mark: 80", "80%"), ("memory-mark: 0.8", "80%"), ("memory-mark: 512", "512M"),
            ("max-queued-bytes: 64", "64K or 64M"),
        ]
    )
    func missingUnit(yaml: String, intended: String) throws {
        let problems = try Self.read(yaml).problems
        #expect(problems.count == 1)
        #expect(problems.first?.hasSuffix("; did you mean \(intended)?") == true)
    }

    @Test(
        "the settings file accepts plausible sizes with or without a unit",
        arguments: [
            "memory-mark: 16M", "memory-mark: 1%", "memory-mark: 1073741824", "max-retained-bytes: 0",
            "max-retained-bytes: 512", "client-byte-rate: 512",
        ]
    )
    func sizes(yaml: String) throws {
        #expect(try Self.read(yaml).problems == [])
    }

    @Test(
        "invalid YAML gives a single one-line error that names the file",
        arguments: ["a: [1", "a: b: c", "\tx: 1", "*x", "a: &x 1\n--- \nb: 2"]
    )
    func notYAML(yaml: String) throws {
        let layer = try Self.read(yaml)
        #expect(layer.entries == [])
        #expect(layer.problems.count == 1)
        #expect(layer.problems.first?.hasPrefix("f ") == true)
        #expect(layer.problems.first?.contains("\n") == false)
    }

    @Test(
        "a pasted no-break space or byte order mark in a settings file is reported with its line",
        arguments: [
            "mqtt:\n\u{A0}\u{A0}port: 1893", "mqtt:\n  port:\u{A0}1893", "# a\nmqtt-port\u{A0}: 1893",
            "join:\n- n2\u{3000}", "\ndata: \u{FEFF}/srv",
        ]
    )
    func pastedSpaces(yaml: String) throws {
        let layer = try Self.read(yaml)
        #expect(layer.entries == [])
        #expect(layer.problems.count == 1 && layer.problems[0].hasPrefix("f line 2: a no-break space"))
    }

    @Test("any whitespace is allowed in blank lines, comments and quoted values")
    func ownSpaces() throws {
        let layer = try Self.read("# a\u{A0}\n\t\n\t# b\n\u{A0}\r\ndata: \"/srv/c\u{A0}\" # c\u{A0}:\n \t")
        #expect(layer.problems == [])
        #expect(layer.entries.map(\.values) == [["/srv/c\u{A0}"]])
    }

    @Test(
        "a boolean setting accepts the usual spellings of true",
        arguments: ["on", "yes", "True", "TRUE", "'true'", "\"yes\"", "1"]
    )
    func yes(text: String) throws {
        let layer = try Self.read("allow-public: \(text)")
        #expect(layer.problems == [])
        #expect(layer.entries.map(\.values) == [["true"]])
    }

    @Test("YAML aliases that expand exponentially are refused")
    func aliasBomb() throws {
        var yaml = "a0: &a0 {gossip: {port: 1}}\n"
        for level in 1...30 {
            let repeated = (0..<10).map { "k\($0): *a\(level - 1)" }.joined(separator: ", ")
            yaml += "a\(level): &a\(level) {\(repeated)}\n"
        }
        let layer = try Self.read(yaml)
        #expect(layer.problems.contains { $0.contains("too many levels or entries") })
        #expect(layer.problems.count < 100_000)
    }

    @Test("a settings file with 500 levels of nesting is refused")
    func deep() throws {
        let layer = try Self.read(String(repeating: "{a: ", count: 500) + "1" + String(repeating: "}", count: 500))
        #expect(layer.problems == ["f line 1: the file has too many levels or entries"])
    }
}
