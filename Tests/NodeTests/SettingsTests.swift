import ArgumentParser
import Dunlin
import Support
import Testing

@testable import DunlinFiles
@testable import node

@Suite("Settings from all sources")
struct SettingsTests {
    private static func settings(
        _ arguments: [String] = [],
        environment: [String: String] = [:],
        file: String? = nil
    ) throws -> Settings {
        let named = file == nil ? [] : ["--config", "d.yaml"]
        return try Settings(arguments: arguments + named, environment: environment) { path throws(TextFile.Failure) in
            guard path == "d.yaml", let file else { throw .system("No such file or directory") }
            return file
        }
    }

    @Test("without flags, environment variables or a settings file, the settings have their defaults")
    func defaults() throws {
        let settings = try Self.settings()
        #expect(settings.problems == [])
        #expect(settings.sources.isEmpty)
        #expect(settings.options.mqttListener.mqttPort == .number(1883))
    }

    @Test("a setting on the command line overrides the environment, which overrides the settings file")
    func order() throws {
        let file = "mqtt-port: 1\ngossip-port: 1\nlink-port: 1"
        let environment = ["DUNLIN_GOSSIP_PORT": "2", "DUNLIN_LINK_PORT": "2"]
        let settings = try Self.settings(["--link-port", "3"], environment: environment, file: file)
        #expect(settings.problems == [])
        #expect(settings.options.mqttListener.mqttPort == .number(1))
        #expect(settings.options.addresses.gossipPort == .number(2))
        #expect(settings.options.addresses.linkPort == .number(3))
        #expect(settings.sources["mqtt-port"] == .file("d.yaml", line: 1))
        #expect(settings.sources["gossip-port"] == .variable("DUNLIN_GOSSIP_PORT"))
        #expect(settings.sources["link-port"] == .commandLine)
        #expect(settings.sources["bind"] == nil)
    }

    @Test("a list setting from the command line or the environment replaces the settings file's list entirely")
    func lists() throws {
        let file = "join: [a, 'b:7000']"
        let fromFile = try Self.settings(file: file).options.cluster.join
        #expect(fromFile.map(\.host) == ["a", "b"])
        #expect(fromFile.map(\.port) == [nil, 7000])
        let environment = ["DUNLIN_JOIN": "c, d e"]
        #expect(
            try Self.settings(environment: environment, file: file).options.cluster.join.map(\.host) == ["c", "d", "e"]
        )
        let both = try Self.settings(["--join", "f", "--join=g"], environment: environment, file: file)
        #expect(both.options.cluster.join.map(\.host) == ["f", "g"])
    }

    @Test("a boolean setting can be enabled by file, environment or flag, and a --no- flag overrides the environment")
    func toggles() throws {
        #expect(try Self.settings(file: "allow-public: true").options.access.allowPublic)
        #expect(try Self.settings(environment: ["DUNLIN_ALLOW_PUBLIC": "1"]).options.access.allowPublic)
        #expect(try Self.settings(["--allow-public"]).options.access.allowPublic)
        let back = try Self.settings(["--no-allow-public"], environment: ["DUNLIN_ALLOW_PUBLIC": "yes"])
        #expect(!back.options.access.allowPublic)
        #expect(back.sources["allow-public"] == .commandLine)
        #expect(try Self.settings(environment: ["DUNLIN_ALLOW_PUBLIC": "perhaps"]).problems.count == 1)
    }

    @Test("DUNLIN_CONFIG selects the settings file unless --config names another one")
    func fileName() throws {
        var queried: [String] = []
        for arguments in [[], ["--config=second.yaml"]] {
            _ = try Settings(arguments: arguments, environment: ["DUNLIN_CONFIG": "first.yaml"]) { path in
                queried.append(path)
                return ""
            }
        }
        #expect(queried == ["first.yaml", "second.yaml"])
    }

    @Test("an unreadable settings file is reported with its name and the reason")
    func unreadable() throws {
        let settings = try Self.settings(["--config", "nowhere.yaml"])
        #expect(settings.problems == ["nowhere.yaml: No such file or directory"])
    }

    @Test("a --gossip-port off flag is reported as conflicting with a join entry in the settings file")
    func conflict() throws {
        let settings = try Self.settings(["--gossip-port", "off"], file: "join: a")
        #expect(settings.problems.count == 1)
        #expect(settings.problems.first?.contains("join requires gossip") == true)
    }

    @Test("all errors in the environment and the settings file are reported together")
    func all() throws {
        let settings = try Self.settings(
            environment: ["DUNLIN_SHARDS": "many", "DUNLIN_LOG_LEVEL": "chatty"],
            file: "mqtt-port: 70000\nno-such: 1"
        )
        #expect(settings.problems.count == 4)
    }

    @Test("the table of settings shows every setting with its value and its source")
    func table() throws {
        let settings = try Self.settings(["--join", "[::1]:99"], environment: ["DUNLIN_MAX_QUEUED_BYTES": "2M"])
        let rows = settings.table.split(separator: "\n").map { $0.split(separator: " ").map(String.init) }
        #expect(rows.count == SettingCatalogue(settings.options).settings.count + 1)
        #expect(rows.contains(["join", "\"[::1]:99\"", "command", "line"]))
        #expect(rows.contains(["max-queued-bytes", "2097152", "DUNLIN_MAX_QUEUED_BYTES"]))
        #expect(rows.contains(["bind", "-", "default"]))
        #expect(rows.contains(["mqtt-port", "1883", "default"]))
        #expect(rows.contains(["mqtts-port", "off", "default"]))
        #expect(rows.contains(["anonymous", "private", "default"]))
        let secure = try Self.settings(["--tls-cert=c", "--tls-key=k", "--password-file=p"]).table
        let shown = secure.split(separator: "\n").map { $0.split(separator: " ").map(String.init) }
        #expect(shown.contains(["wss-port", "8084", "default"]))
        #expect(shown.contains(["anonymous", "nobody", "default"]))
    }

    @Test("every value that the table of settings shows means the same in a settings file")
    func readBack() throws {
        let awkward = "#a, b: 'c' "
        var lines: [String] = []
        for setting in SettingCatalogue(try Self.settings().options).settings
        where !(SecretSettings.keys + [SettingCatalogue.fileKey]).contains(setting.key) {
            let example = setting.valid?.split(separator: "such as ").last?.split(separator: " ").first
            let words = (setting.valid ?? "").split { $0 == " " || $0 == "," }.prefix(1).map(String.init)
            let candidates: [String] =
                setting.kind == .toggle
                ? [setting.text == "true" ? "false" : "true"]
                : (setting.text == nil ? [awkward, "#", "#=90m"] : [])
                    + [example.map(String.init), setting.text].compactMap(\.self)
                    + words + ["1", "90m", "3M", "10.0.0.1", "a", "a/", "https://a", "true"]
            let sample = candidates.first { text in
                let entry = SettingEntry(key: setting.key, values: [text], source: .commandLine)
                return (try? setting.parser.parse(entry.arguments(setting.kind))) != nil
            }
            guard let valid = sample else {
                Issue.record("no sample value for \(setting.key)")
                continue
            }
            let quoted = valid.quotedJSON
            lines.append("\(setting.key): \(setting.kind == .list ? "[\(quoted), \(quoted)]" : quoted)")
        }
        let given = try Self.settings(file: lines.joined(separator: "\n"))
        #expect(given.sources.count == lines.count + 1)
        let printed = given.table.split(separator: "\n").filter { $0.contains("d.yaml line") }.compactMap { row in
            row.firstMatch(of: /^([a-z0-9-]+) +(.*?) +d\.yaml line \d+$/).map { "\($0.1): \($0.2)" }
        }
        let read = try Self.settings(file: printed.joined(separator: "\n"))
        var (first, second) = (given.options, read.options)
        (first.limits.givenKeys, second.limits.givenKeys) = ([], [])
        var (before, after) = ("", "")
        dump(first, to: &before)
        dump(second, to: &after)
        #expect(zip(before.split(separator: "\n"), after.split(separator: "\n")).first { $0 != $1 }?.1 == nil)
    }

    @Test(
        "a setting for topics refuses the value of a switch, a list with commas and a rule that never applies",
        arguments: [
            "stamp: true", "failover-replay: yes", "stamp: valve/set, alarms/#", "stamp: valve/set,alarms/#",
            "message-expiry: valve/set=5m, state/#=1h", "message-expiry: ['#=1d', valve/#=5m]",
            "uplink: {to: 'mqtt://hq', out: 'a, b/#'}", "bridges: {hq: {to: 'mqtt://hq', in: true}}",
        ]
    )
    func filters(text: String) throws {
        let problems = try Self.settings(file: text).problems
        #expect(problems.contains { $0.contains("without commas") || $0.contains("has no effect") })
    }

    @Test("reading settings from the command line ignores subcommands, unrelated flags and everything after --")
    func otherWords() throws {
        let settings = try Self.settings(["config", "--check", "--mqtt-port", "0", "--", "--link-port", "5"])
        #expect(settings.sources == ["mqtt-port": .commandLine])
    }
}
