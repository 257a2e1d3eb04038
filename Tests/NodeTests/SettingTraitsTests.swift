import Dunlin
import DunlinControl
import Testing

@testable import node

@Suite("Reloadable and compared settings")
struct SettingTraitsTests {
    private static func settings(_ yaml: String) throws -> Settings {
        let settings = try Settings(arguments: ["--config", "dunlin.yaml"], environment: [:], readFile: { _ in yaml })
        try #require(settings.problems.isEmpty)
        return settings
    }

    private static func reload(from old: String, to new: String) throws -> BrokerConfiguration {
        let startup = try Self.settings(old)
        return try Self.settings(new).reloading(startup.options.brokerConfiguration, startup: startup.entries)
    }

    @Test("the lists of reloadable and cluster-wide settings name only settings that exist")
    func keys() throws {
        let catalogue = try SettingCatalogue.standard.get()
        let declared = catalogue.traits.reloadable + catalogue.traits.sameOnAllNodes
        #expect(declared.filter { catalogue[$0] == nil }.isEmpty)
    }

    @Test("a reload ignores the addition, change or removal of a setting that requires a restart")
    func restartOnly() throws {
        let reloaded = try Self.reload(
            from: "max-packet-size: 1024\nretain: false\nmax-sessions: 5\n",
            to: "max-packet-size: 2048\nreceive-maximum: 7\nmax-sessions: 6\n"
        )
        #expect(reloaded.maximumSessions == 6)
        #expect(reloaded.maximumPacketSize == 1024)
        #expect(!reloaded.allowsRetained)
        #expect(reloaded.receiveMaximum == BrokerConfiguration.standard.receiveMaximum)
    }

    @Test("a reload resets a queue limit that was removed from the settings file, and applies one that was added")
    func queueLimits() throws {
        let reloaded = try Self.reload(from: "max-queued-messages: 5\n", to: "max-queued-bytes: 64M\n")
        #expect(reloaded.maximumQueuedMessages == BrokerConfiguration.standard.maximumQueuedMessages)
        #expect(!reloaded.hasQueueCountLimit)
        #expect(reloaded.hasQueueByteLimit)
    }

    @Test("a reload applies a listener's new connection rate from the settings file, but not its new port")
    func listenerRate() throws {
        let reloaded = try Self.reload(
            from: "listeners:\n  - port: 1884\n",
            to: "listeners:\n  - port: 1885\n    connect-rate: 3\n"
        )
        #expect(reloaded.listeners.first?.port == 1884)
        #expect(reloaded.listeners.first?.connectRate?.perSecond == 3)
    }

    @Test("comparing the settings of two nodes reports differences only for the requested keys, in their order")
    func comparison() throws {
        let own = SettingsRequest.Response(node: "a", settings: try Self.settings("max-sessions: 5\n").items)
        let yaml = "max-sessions: 6\nmax-inflight: 7\nretain: false\nlog-level: debug\n"
        let other = SettingsRequest.Response(node: "b", settings: try Self.settings(yaml).items)
        let expected = [
            "max-inflight is 1000 on a and 7 on b", "max-sessions is 5 on a and 6 on b",
            "retain is true on a and false on b",
        ]
        #expect(SettingsComparison.compare(own, other, keys: ["max-inflight", "max-sessions", "retain"]) == expected)
    }
}
