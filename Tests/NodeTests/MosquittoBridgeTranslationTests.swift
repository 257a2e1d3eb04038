import Dunlin
import Testing

@testable import node

@Suite("Translating mosquitto's bridges")
struct MosquittoBridgeTranslationTests {
    private static let start = "connection hq\naddress hq\n"
    private static let minimal = Self.start + "topic a/#\n"

    /// Translates a mosquitto configuration, and checks that a node accepts the result.
    private func translate(_ text: String, included: String = "") throws -> MosquittoTranslation {
        let files = MosquittoFiles(text: { path, _ in path == "main" ? text : included }, names: { _ in ["a.conf"] })
        let translation = try MosquittoTranslation("main", files, hostName: "gw")
        #expect(!translation.yaml.contains("Fix before starting"))
        return translation
    }

    private func bridge(_ text: String) throws -> BridgeConfiguration {
        let bridge = try #require(try self.translate(text).bridges.first)
        #expect(bridge.obstacles == [])
        return bridge.configuration
    }

    @Test("a bridge translated from mosquitto gets mosquitto's defaults as explicit settings")
    func defaults() throws {
        var expected = BridgeConfiguration(name: "hq", to: ["mqtt://hq:1883"], clientID: "gw.hq")
        expected.outgoing = [BridgeRule("a/#", qos: .atMostOnce)]
        (expected.upgradesQoS, expected.version, expected.maximumRetry) = (false, .v311, .seconds(30))
        expected.stateTopic = "$SYS/broker/connection/gw.hq/state"
        #expect(try self.bridge(Self.minimal) == expected)
    }

    @Test("each mosquitto bridge option changes only the corresponding settings of the translated bridge")
    func options() throws {
        let base = try self.bridge(Self.minimal)
        func expect(_ lines: String..., change: (inout BridgeConfiguration) -> Void) throws {
            var expected = base
            change(&expected)
            #expect(try self.bridge(Self.minimal + lines.joined(separator: "\n")) == expected, "\(lines)")
        }
        try expect("addresses ::1:1884 [::2] b:1") {
            $0.addresses += ["mqtt://[::1]:1884", "mqtt://[::2]:1883", "mqtt://b:1"]
        }
        try expect("clientid c", "notifications false") { ($0.clientID, $0.stateTopic) = ("c", nil) }
        try expect("username hub/d/?v=1", "password a \"b\" #c") {
            ($0.userName, $0.password) = ("hub/d/?v=1", "a \"b\" #c")
        }
        try expect("remote_password p", "bridge_certfile /c", "bridge_insecure true", "start_type automatic") { _ in }
        try expect("cleansession true") { ($0.sessionExpiry, $0.queueBytes) = (.zero, 0) }
        try expect("cleansession true", "local_cleansession false") { $0.sessionExpiry = .zero }
        try expect("local_cleansession true") { $0.queueBytes = 0 }
        try expect("notification_topic up") { ($0.stateTopic, $0.localStateTopic) = ("up", "up") }
        try expect("notification_topic up", "notifications_local_only true") {
            ($0.stateTopic, $0.localStateTopic) = (nil, "up")
        }
        try expect("keepalive_interval 1", "restart_timeout 2 90 600") {
            ($0.keepAlive, $0.maximumRetry) = (.seconds(5), .seconds(90))
        }
        try expect("try_private false", "bridge_outgoing_retain false") {
            ($0.triesBridgeProtocol, $0.forwardsRetain) = (false, false)
        }
        try expect("bridge_protocol_version mqttv31", "bridge_max_packet_size 0") { $0.version = .v31 }
        try expect("bridge_protocol_version mqttv50", "bridge_session_expiry_interval 9") {
            ($0.version, $0.sessionExpiry) = (.automatic, .seconds(9))
        }
        try expect("bridge_max_packet_size 2000", "bridge_bind_address ::1") {
            ($0.maximumPacketSize, $0.bindAddress) = (2000, "::1")
        }
        try expect("bridge_tls_use_os_certs true", "bridge_insecure false") { $0.addresses = ["mqtts://hq:1883"] }
        try expect("bridge_capath /ca", "bridge_certfile /c", "bridge_keyfile /k", "bridge_alpn mqtt") {
            ($0.addresses, $0.applicationProtocols) = (["mqtts://hq:1883"], ["mqtt"])
            ($0.caFile, $0.certificateFile, $0.privateKeyFile) = ("/ca", "/c", "/k")
        }
    }

    static let topics: [(String, BridgeRule)] = [
        ("# OUT 1 # a comment", "#"), ("\"a b/#\"  out\t1", "a b/#"),
        ("up/# out 2 cloud/ \"\"", BridgeRule("cloud/up/#", as: "up/#", qos: .exactlyOnce)),
        ("down in 1 cloud/", BridgeRule("down", as: "cloud/down")),
        ("\"\" in 1 here there", BridgeRule("there", as: "here")),
        ("doc/# both 1 cloud/ $things/7/", BridgeRule("cloud/doc/#", as: "$things/7/doc/#")),
        ("get/?$id=1 out 1 \"\" $hub/", BridgeRule("get/?$id=1", as: "$hub/get/?$id=1")),
        ("ic/+ out 1 top mus", BridgeRule("topic/+", as: "music/+")),
        ("# out 1 \"\" site/", BridgeRule("#", as: "site/#")),
    ]

    @Test(
        "a mosquitto bridge's topic line is translated to a rule, with each prefix joined directly to the pattern",
        arguments: topics
    )
    func topic(line: String, expected: BridgeRule) throws {
        let bridge = try self.bridge(Self.start + "topic " + line)
        #expect(bridge.outgoing + bridge.incoming + bridge.both == [expected])
    }

    @Test("in a translated mosquitto bridge, rules with a topic prefix keep their order and precede the other rules")
    func order() throws {
        let bridge = try self.bridge(Self.start + "topic # out 1\ntopic a both 1 \"\" x/\ntopic + out 1 \"\" y/")
        #expect(bridge.outgoing == [BridgeRule("a", as: "x/a"), BridgeRule("+", as: "y/+"), "#"])
        #expect(bridge.incoming == [BridgeRule("x/a", as: "a")])
    }

    @Test(
        "an invalid topic line of a mosquitto bridge is reported as not forwarded, and the bridge stays enabled",
        arguments: ["a up", "a in 3", "\"a", "\"\"", "a# in", "$SYS/# in"]
    )
    func invalidTopic(line: String) throws {
        let translation = try self.translate(Self.minimal + "topic " + line)
        #expect(translation.yaml.contains("line 4, topic: not forwarded"))
        #expect(translation.disabledBridgeCount == 0)
    }

    @Test(
        "an unsupported mosquitto bridge is commented out in the translated YAML, and its secrets are omitted",
        arguments: [
            "bridge_psk hunter2", "bridge_capath /ca\nbridge_insecure true", "start_type lazy", "start_type once",
            "bridge_protocol_version 6", "address u:hunter2@hq:1883",
        ]
    )
    func disabled(lines: String) throws {
        let yaml = try self.translate(Self.minimal + "username u\npassword hunter2\n" + lines).yaml
        #expect(yaml.contains("bridges: {}") && yaml.contains("This bridge is disabled") && yaml.contains("\n  #hq:"))
        #expect(!yaml.contains("hunter2"))
    }

    @Test("a mosquitto bridge option applies to the preceding connection line in the same file, not in another file")
    func sections() throws {
        let translation = try self.translate(
            "connection a/b\naddress one\ninclude_dir d\ntopic 1\nconnection\ntopic stray",
            included: "topic stray\nconnection a:b\naddress two\ntopic 2\nlocal_username u"
        )
        #expect(translation.bridges.map(\.configuration.name) == ["a-b", "a-b-2"])
        #expect(translation.bridges.map { $0.configuration.outgoing.map(\.topics) } == [["1"], ["2"]])
        #expect(translation.notes.count { $0.contains("does not follow a connection") } == 2)
        #expect(translation.yaml.contains("ACL no longer applies"))
    }
}
