import Dunlin
import DunlinControl
import Testing

@testable import node

@Suite("Bridge settings")
struct BridgeSettingsTests {
    private static let minimal = "bridges:\n  hq:\n    to: mqtt://hq\n    client-id: g7\n    out: plant/#\n"

    private static func settings(_ yaml: String, _ flags: [String] = []) throws -> Settings {
        try Settings(arguments: ["--config", "f"] + flags, environment: [:]) { _ in yaml }
    }

    private static func read(_ yaml: String) throws -> SettingLayer {
        ConfigurationFile.read(yaml, path: "f", try SettingCatalogue.standard.get())
    }

    private static func file(_ bridge: BridgeConfiguration) -> String {
        "bridges:\n  hq:\n" + BridgeYAML.lines(bridge, showsPassword: true).map { "    \($0)\n" }.joined()
    }

    @Test("every bridge setting is read from YAML into the bridge's configuration, and written back unchanged")
    func allKeys() throws {
        let yaml = """
            bridges:
              hq:
                to: [a, "mqtts://b"]
                client-id: g7
                out:
                  - plant/#
                in:
                  - {topics: a/+, as: b/+, qos: 2}
                both:
                  - {topics: "#", except: [c, d/#], qos: 0, urgent: true}
                upgrade-qos: false
                retain: false
                user: ann
                password: secret
                password-file: pw
                tls-ca: ca
                tls-cert: cert
                tls-key: key
                tls-name: name
                alpn: [mqtt]
                proxy: "http://proxy"
                proxy-user: bob
                proxy-password: other
                proxy-password-file: ppw
                version: 3.1.1
                try-private: false
                keep-alive: 1
                session-expiry: 2
                compression: false
                batch-time: 10
                queue-size: 3
                queue-full: drop-newest
                queue-age: 4
                max-inflight: 5
                max-packet-size: 6
                message-rate: 7
                retry-max: 8
                ack-timeout: 9
                state-topic: remote
                local-state-topic: local
                health-topic: health
                service: none
                bind: "::1"
                nodes: [n1, n2]

            """
        var bridge = BridgeConfiguration(name: "hq", to: ["a", "mqtts://b"], clientID: "g7", outgoing: ["plant/#"])
        bridge.incoming = [BridgeRule("a/+", as: "b/+", qos: .exactlyOnce)]
        bridge.both = [BridgeRule("#", except: ["c", "d/#"], qos: .atMostOnce)]
        (bridge.both[0].isUrgent, bridge.usesCompression, bridge.batchTime) = (true, false, .seconds(10))
        (bridge.proxy, bridge.proxyUserName) = ("http://proxy", "bob")
        (bridge.proxyPassword, bridge.proxyPasswordFile) = ("other", "ppw")
        (bridge.upgradesQoS, bridge.forwardsRetain, bridge.triesBridgeProtocol) = (false, false, false)
        (bridge.userName, bridge.password, bridge.passwordFile) = ("ann", "secret", "pw")
        (bridge.caFile, bridge.certificateFile, bridge.privateKeyFile) = ("ca", "cert", "key")
        (bridge.serverName, bridge.applicationProtocols, bridge.version) = ("name", ["mqtt"], .v311)
        (bridge.keepAlive, bridge.sessionExpiry) = (.seconds(1), .seconds(2))
        (bridge.queueBytes, bridge.queueFull, bridge.queueAge) = (3, .dropNewest, .seconds(4))
        (bridge.maximumInflight, bridge.maximumPacketSize, bridge.messageRate) = (5, 6, 7)
        (bridge.maximumRetry, bridge.acknowledgementTimeout) = (.seconds(8), .seconds(9))
        (bridge.stateTopic, bridge.localStateTopic) = ("remote", "local")
        bridge.healthTopic = "health"
        (bridge.service, bridge.bindAddress, bridge.nodes) = (.generic, "::1", ["n1", "n2"])
        let layer = try Self.read(yaml)
        #expect(layer.problems == [])
        #expect(layer.bridges.map(\.configuration) == [bridge])
        #expect(layer.bridges.first?.keySources.count == BridgeKey.all.count)
        #expect(Self.file(bridge) == yaml)
    }

    @Test(
        "bridge settings that contain YAML syntax are quoted so that they are read back unchanged",
        arguments: [
            "", "#", "-", "~", "NULL", "a #b", "a: b, {c}", " a ", "'\"\\", "*a", "a\n\tb", "é:\u{a0}\u{2028}😀",
        ]
    )
    func quoting(text: String) throws {
        var bridge = BridgeConfiguration(name: "hq", to: [text], clientID: "g7")
        bridge.outgoing = [BridgeRule(text, as: nil), BridgeRule(text, as: text)]
        bridge.password = text
        #expect(try Self.read(Self.file(bridge)).bridges.map(\.configuration) == [bridge])
    }

    @Test("a bridge's YAML output omits default values, and hides the password on request")
    func hiddenPassword() {
        var bridge = BridgeConfiguration(name: "hq", to: ["hq"], clientID: "g7")
        bridge.password = "secret"
        #expect(BridgeYAML.lines(bridge, showsPassword: false) == ["to: [hq]", "client-id: g7", "password: \"***\""])
    }

    @Test(
        "credentials and queries in a bridge's addresses are hidden when they are printed",
        arguments: [
            ("mqtt://hq:1", "mqtt://hq:1"), ("mqtt://a:b/@c@hq", "mqtt://***@hq"), ("a:b@hq", "***@hq"),
            ("wss://hq/mqtt?token=a", "wss://hq/mqtt?***"), ("wss://a:b?c@hq", "wss://***"), ("", ""),
        ]
    )
    func addresses(address: String, shown: String) {
        #expect(BridgeYAML.redacted(address: address) == shown)
    }

    @Test("bridge settings accept nested keys, size units and the keyword unlimited")
    func syntax() throws {
        let layer = try Self.read(Self.minimal + "    queue: {size: 2M, age: Unlimited}\n    tls.ca: ca\n")
        let bridge = try #require(layer.bridges.first).configuration
        #expect(layer.problems == [])
        #expect(bridge.queueBytes == 2_097_152)
        #expect(bridge.queueAge == nil)
        #expect(bridge.caFile == "ca")
    }

    @Test(
        "an empty bridges section is valid and defines no bridges",
        arguments: ["bridges:", "bridges: {}", "bridges: []"]
    )
    func empty(yaml: String) throws {
        #expect(try Self.read(yaml) == SettingLayer())
    }

    @Test("a bridges section whose YAML aliases expand to too many entries is refused")
    func aliases() throws {
        let rules = Array(repeating: "a", count: 300).joined(separator: ",")
        let copies = (0..<300).map { "  b\($0): *a\n" }.joined()
        let problems = try Self.read("bridges:\n  a: &a {out: [\(rules)]}\n\(copies)").problems
        #expect(problems == ["f line 2: bridges: too many entries; combine rules by using wildcards"])
    }

    @Test("the --uplink flags add a bridge named uplink, and --uplink-prefix applies to the remote broker's topics")
    func uplink() throws {
        let flags = ["to=a", "to=b", "client-id=g7", "out=plant/#", "in=commands/#", "prefix=site7/"]
        let settings = try Self.settings(Self.minimal, flags.map { "--uplink-\($0)" })
        let expected = BridgeConfiguration(
            name: "uplink",
            to: ["a", "b"],
            clientID: "g7",
            outgoing: [BridgeRule("plant/#", as: "site7/plant/#")],
            incoming: [BridgeRule("site7/commands/#", as: "commands/#")]
        )
        #expect(settings.problems == [])
        #expect(settings.bridges.configurations.map(\.name) == ["hq", "uplink"])
        #expect(settings.bridges.configurations.last == expected)
    }

    @Test("a reload applies changed bridge settings, but ignores and reports a changed MQTT port")
    func reload() throws {
        let initial = try Self.settings(Self.minimal + "    retain: false\n").items
        let edited = try Self.settings(Self.minimal + "    keep-alive: 5\nmqtt-port: 1884\n")
        let update = SettingsChange(edited, current: initial)
        func value(_ key: String) -> String? { update.items.first { $0.setting == key }?.value }
        #expect(update.ignoredKeys == ["mqtt-port"])
        #expect(value("mqtt-port") == "1883")
        #expect(value("bridges.hq.keep-alive") == "5")
        #expect(value("bridges.hq.retain") == nil)
    }
}
