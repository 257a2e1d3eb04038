import ArgumentParser
import Testing

@testable import node

@Suite("The catalogue of settings")
struct SettingCatalogueTests {
    private static func catalogue() throws -> SettingCatalogue { try SettingCatalogue.standard.get() }

    @Test("every setting has a command-line flag of the same name")
    func names() throws {
        let help = NodeOptions.helpMessage(columns: 1000)
        for setting in try Self.catalogue().settings {
            #expect(help.contains("--\(setting.key)"), "\(setting.key)")
        }
    }

    @Test("each setting is classified as a single value, a list or a toggle")
    func kinds() throws {
        let catalogue = try Self.catalogue()
        #expect(catalogue["join"]?.kind == .list)
        #expect(catalogue["allow-public"]?.kind == .toggle)
        #expect(catalogue["mqtt-port"]?.kind == .value)
        #expect(catalogue["name"]?.kind == .value)
        #expect(catalogue["help"] == nil)
        #expect(catalogue["version"] == nil)
    }

    @Test("several hosts in one --join are refused with advice to repeat the flag")
    func several() throws {
        let join = try #require(try Self.catalogue()["join"])
        let entry = SettingEntry(key: "join", values: ["a", "n1,n2"], source: .commandLine)
        let problem = try #require(entry.problem(join))
        #expect(
            problem.hasPrefix("--join: 'n1,n2' is not valid")
                && problem.hasSuffix("repeat the flag for multiple values")
        )
    }

    @Test("the nearest setting is suggested for a misspelled name, but not for an unrelated name")
    func nearest() throws {
        let catalogue = try Self.catalogue()
        #expect(catalogue.nearest(to: "gosip-port") == "gossip-port")
        #expect(catalogue.nearest(to: "max-queue-bytes") == "max-queued-bytes")
        #expect(catalogue.nearest(to: "persistence") == nil)
    }

    @Test(
        "a size setting accepts a plain number of bytes or the suffixes K, M and G",
        arguments: [("4K", 4096), ("1m", 1 << 20), ("2G", 2 << 30), ("1024", 1024)]
    )
    func sizes(text: String, bytes: Int) throws {
        let options = try NodeOptions.parse(["--max-queued-bytes", text])
        #expect(options.limits.maxQueuedBytes == bytes)
    }

    @Test(
        "a malformed or out-of-range size for --max-queued-bytes is refused",
        arguments: ["", "K", "1.5M", "-1", "9999999999G", "12x", "1023"]
    )
    func wrongSizes(text: String) {
        #expect(throws: (any Error).self) { try NodeOptions.parse(["--max-queued-bytes=\(text)"]) }
    }
}
