import DunlinAdminCommands
import DunlinClientCommands
import Testing

@testable import node

@Suite("Units of durations and sizes")
struct UnitsTests {
    @Test(
        "a duration or size with a unit gives the same setting as the equivalent plain number",
        arguments: [
            ("write-delay", "1s", "1000"), ("refusal-delay", "2m", "120"), ("max-session-expiry", "7d", "604800"),
            ("failover-will-delay", "1h", "3600"), ("drain-time", "2000ms", "2"),
            ("max-queued-bytes", "200MB", "209715200"),
            ("max-packet-size", "1 KiB", "1024"),
        ]
    )
    func setting(key: String, text: String, number: String) throws {
        let settings = try Settings(arguments: ["--config", "f"], environment: [:]) { _ in "\(key): \(text)" }
        #expect(settings.value(of: key) == number)
    }

    @Test("a bridge's queue age, queue size and keep alive may be written with units")
    func bridge() throws {
        let yaml =
            "bridges: {hq: {to: 'mqtt://hq', client-id: a, out: a, queue-age: 7d, queue-size: 1GB, keep-alive: 2m}}"
        let settings = try Settings(arguments: ["--config", "f"], environment: [:]) { _ in yaml }
        #expect(settings.problems.isEmpty)
        #expect(settings.value(of: "bridges.hq.queue-age") == "604800")
        #expect(settings.value(of: "bridges.hq.keep-alive") == "120")
    }

    @Test(
        "a malformed or out-of-range duration or size, such as 1.5h, 1h30m or -5d, is refused",
        arguments: ["", "d", "1.5h", "-5d", "1h30m", "1500ms", "9999999999999999d", "1MBs"]
    )
    func refused(text: String) {
        #expect(TimeValue.seconds(text) == nil && Number.size(text) == nil)
    }
}
