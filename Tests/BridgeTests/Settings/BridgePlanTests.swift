import DunlinBridgeCore
import Protocol
import Testing

@Suite("Bridge validation and service presets")
struct BridgePlanTests {
    private typealias Change = (inout BridgeConfiguration) -> Void

    private func bridge(to host: String = "hq", _ change: Change = { _ in }) -> BridgeConfiguration {
        var bridge = BridgeConfiguration(name: "hq", to: [host], clientID: "gateway", outgoing: ["plant/#"])
        change(&bridge)
        return bridge
    }

    private func refusal(_ bridges: BridgeConfiguration...) -> BridgeConfigurationError? {
        #expect(throws: BridgeConfigurationError.self) { try BridgeConfiguration.validate(bridges) }
    }

    @Test("the error for an invalid bridge setting names the setting and, for a list, the index of the invalid entry")
    func invalid() {
        func expect(
            _ key: String,
            _ index: Int? = nil,
            at location: SourceLocation = #_sourceLocation,
            _ change: Change
        ) {
            let error = self.refusal(self.bridge(to: "hq", change))
            #expect(error?.key == key, sourceLocation: location)
            #expect(error?.index == index, sourceLocation: location)
        }
        for name in ["", "a/b", String(repeating: "a", count: 65)] { expect("name") { $0.name = name } }
        expect("to") { $0.addresses = [] }
        for address in ["", "http://hq", "hq:0", "unix:/run/a", "ws://hq/a\r\nb"] {
            expect("to", 1) { $0.addresses.append(address) }
        }
        for id in ["", "a#", "a\0"] { expect("client-id") { $0.clientID = id } }
        expect("out") { $0.outgoing = [] }
        expect("in") { $0.incoming = Array(repeating: "a", count: 1001) }
        let rules: [BridgeRule] = [
            "", "a#", "a/#/b", "$share/g/a", "$bridge/#", BridgeRule("a/#", as: "b"), BridgeRule("a/+", as: "b/#"),
            BridgeRule("a/#", as: "b#"), BridgeRule("a", as: ""),
        ]
        for rule in rules { expect("out", 1) { $0.outgoing.append(rule) } }
        expect("in", 0) { $0.incoming = ["$SYS/#"] }
        expect("both", 0) { $0.both = [BridgeRule("#", as: "site-#")] }
        expect("user") { $0.userName = "" }
        expect("password") { ($0.userName, $0.password, $0.passwordFile) = ("u", "p", "/p") }
        expect("password-file") { $0.passwordFile = "/p" }
        expect("tls-ca") { $0.caFile = "/ca" }
        expect("tls-cert") { ($0.addresses, $0.certificateFile) = (["mqtts://hq"], "/c") }
        expect("tls-key") { ($0.addresses, $0.privateKeyFile) = (["mqtts://hq"], "/k") }
        for proxy in ["", "proxy:3128", "https://proxy", "http://u:p@proxy", "http://proxy/a", "http://proxy:0"] {
            expect("proxy") { $0.proxy = proxy }
        }
        expect("proxy-user") { $0.proxyUserName = "u" }
        expect("proxy-password") { ($0.proxy, $0.proxyPassword) = ("http://proxy", "p") }
        expect("alpn", 0) { $0.applicationProtocols = [""] }
        expect("nodes", 0) { $0.nodes = [""] }
        expect("bind") { $0.bindAddress = "eth0" }
        expect("state-topic") { $0.stateTopic = "a/#" }
        expect("local-state-topic") { $0.localStateTopic = "" }
        expect("version") { ($0.service, $0.version) = (.iotHub, .v5) }
        expect("session-expiry") { $0.sessionExpiry = .seconds(-1) }
        expect("queue-age") { $0.queueAge = .zero }
        for number in [-1, Int.max] {
            expect("keep-alive") { $0.keepAlive = .seconds(number) }
            expect("queue-size") { $0.queueBytes = number }
        }
        for number in [0, Int.max] {
            expect("max-inflight") { $0.maximumInflight = number }
            expect("max-packet-size") { $0.maximumPacketSize = number }
            expect("message-rate") { $0.messageRate = number }
            expect("retry-max") { $0.maximumRetry = .seconds(number) }
            expect("ack-timeout") { $0.acknowledgementTimeout = .seconds(number) }
        }
    }

    @Test("two bridges cannot share a name or a remote session")
    func duplicates() throws {
        #expect(self.refusal(self.bridge(), self.bridge(to: "other"))?.key == "name")
        #expect(self.refusal(self.bridge(), self.bridge(to: "mqtt://HQ:1883") { $0.name = "b" })?.key == "client-id")
        try BridgeConfiguration.validate([self.bridge(), self.bridge(to: "hq:1884") { $0.name = "b" }])
    }

    @Test("printing a bridge's settings or validation errors does not reveal passwords or tokens")
    func secrets() throws {
        let plan = try BridgePlan(self.bridge { ($0.userName, $0.password) = ("u", "hunter2") })
        var text = "\(plan) \(String(reflecting: plan.configuration))"
        dump(plan, to: &text)
        for address in ["mqtt://u:hunter2@hq", "https://hq/?token=hunter2", "wss://hq?token=hunter2"] {
            text += self.refusal(self.bridge(to: address))?.description ?? ""
        }
        #expect(!text.contains("hunter2"))
    }

    static let hosts: [(String, BridgeConfiguration.Service)] = [
        ("a-ats.IOT.eu-west-1.amazonaws.com.", .aws), ("ec2-1.compute.amazonaws.com", .generic),
        ("a.westeurope-1.ts.eventgrid.azure.net", .eventGrid), ("a.azure-devices.net", .iotHub),
        ("a.azure-devices.net.example.org", .generic), ("a.ats.iot.cn-north-1.amazonaws.com.cn", .aws),
    ]

    @Test(
        "a bridge detects a cloud service from the host name, unless its settings specify the service",
        arguments: hosts
    )
    func recognition(host: String, service: BridgeConfiguration.Service) throws {
        let plan = try BridgePlan(self.bridge(to: host))
        #expect(plan.configuration.service == service)
        #expect(plan.configuration.triesBridgeProtocol == (service == .generic))
        #expect((plan.configuration.version == .v311) == (service == .iotHub))
        #expect(plan.warnings.isEmpty)
        #expect(try BridgePlan(self.bridge(to: host) { $0.service = .generic }).limits == BridgeLimits())
    }

    @Test("a bridge's settings can lower the limits of a cloud service's preset but not raise them")
    func presets() throws {
        let plan = try BridgePlan(
            self.bridge {
                ($0.service, $0.messageRate, $0.maximumInflight, $0.keepAlive) = (.aws, 500, 10, .seconds(5))
                $0.incoming = [BridgeRule("commands/#", qos: .exactlyOnce)]
            }
        )
        #expect(plan.limits.messageRate == 100)
        #expect(plan.limits.inflight == 10)
        #expect(plan.configuration.keepAlive == .seconds(30))
        #expect(plan.configuration.sessionExpiry == .seconds(3600))
        #expect(plan.rules.incoming.filters.map(\.qos) == [.atLeastOnce])
        #expect(plan.warnings.count == 3)
    }

    @Test("risky bridge settings, such as mixing TLS and plain addresses, are accepted with a warning")
    func warnings() throws {
        func warnings(_ change: Change) throws -> String {
            try BridgePlan(self.bridge(to: "hq", change)).warnings.joined()
        }
        #expect(try warnings { ($0.both, $0.version) = (["a"], .v311) }.isEmpty)
        let echo = try warnings { ($0.both, $0.version, $0.triesBridgeProtocol) = (["a"], .v311, false) }
        #expect(echo.contains("echoes"))
        let mixed = try warnings { $0.addresses.append("mqtts://hq") }
        #expect(mixed.contains("unencrypted"))
        let clean = try warnings { ($0.outgoing[0].qos, $0.sessionExpiry) = (.exactlyOnce, .zero) }
        #expect(clean.contains("QoS 2"))
    }

    @Test("the hash of a bridge's settings covers cluster-wide settings, but not per-node ones such as the password")
    func fingerprint() throws {
        func fingerprint(_ change: Change) throws -> String {
            var bridge = self.bridge(to: "mqtts://hq") { $0.userName = "u" }
            change(&bridge)
            return try BridgePlan(bridge).fingerprint
        }
        let same: [Change] = [
            { _ in }, { $0.password = "p" }, { $0.bindAddress = "::1" }, { $0.caFile = "/ca" },
            { $0.addresses = ["mqtts://hq:8883"] },
        ]
        let different: [Change] = [
            { _ in }, { $0.clientID = "b" }, { $0.queueBytes = 0 }, { $0.nodes = ["a"] }, { $0.upgradesQoS = false },
            { $0.outgoing[0].qos = .exactlyOnce }, { ($0.incoming, $0.outgoing) = ($0.outgoing, []) },
        ]
        let (equal, distinct) = (Set(try same.map(fingerprint)), Set(try different.map(fingerprint)))
        #expect(equal.count == 1)
        #expect(distinct.count == different.count)
    }
}
