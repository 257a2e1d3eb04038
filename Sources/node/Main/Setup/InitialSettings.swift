import Dunlin
import Support

/// The `dunlin.yaml` of a new site.
struct InitialSettings: EditableSettings {
    private typealias Section = (comment: String, settings: [(key: String, values: [String])])

    private var sections: [Section] = []

    init(hosts: [String], _ layout: SiteLayout) {
        if hosts.count > 1 {
            let comment = "The hosts' own addresses. Change them with \"\(ProgramName.current) init --hosts\"."
            self.sections.append((comment, [("join", Self.joinList(hosts))]))
            self.sections.append(("Keep every persistent session on a second host.", [("replicas", ["1"])]))
        }
        self.sections += [
            (
                "The secret that admits a node to the cluster and encrypts its traffic.",
                [("cluster-key-file", [layout.clusterKeyFile])]
            ),
            (
                "Clients must log in as a user that \"\(ProgramName.current) user add\" has created.",
                [("users", ["true"])]
            ),
            (
                "This host's certificate, for MQTT over TLS.",
                [
                    ("mqtts-port", ["8883"]), ("tls-cert", [layout.path("server.pem")]),
                    ("tls-key", [layout.path("server.key")]),
                ]
            ),
            (
                "Small TLS records, for devices such as the ESP8266. A few need 512; 16384 takes the least CPU time.",
                [("tls-record-size", ["1024"])]
            ),
            ("MQTT without TLS, usually on port 1883. It sends passwords unencrypted.", [("mqtt-port", ["off"])]),
            (
                "MQTT over WebSocket, usually on port 8083, and with TLS on 8084.",
                [("ws-port", ["off"]), ("wss-port", ["off"])]
            ),
            (
                "Batch writes for up to this many milliseconds, to spare flash memory. Acknowledgements wait for them.",
                [("write-delay", ["\(BrokerConfiguration.recommendedWriteDelayMilliseconds)"])]
            ),
            (
                "No MQTT 5 topic aliases, because Paho Java reuses those of its previous connection.",
                [("topic-alias-maximum", ["0"])]
            ),
        ]
    }

    var settings: [(key: String, values: [String])] { self.sections.flatMap(\.settings) }

    static func joinList(_ hosts: [String]) -> [String] { hosts.map { $0.contains(":") ? "[\($0)]" : $0 } }

    mutating func set(_ key: String, to values: [String]) {
        for section in self.sections.indices {
            guard let index: Int = self.sections[section].settings.firstIndex(where: { $0.key == key }) else {
                continue
            }
            self.sections[section].settings[index].values = values
            return
        }
        let comment: String =
            key.hasPrefix(UplinkOptions.keyPrefix) ? "The bridge to a remote broker." : "Other settings."
        if let section: Int = self.sections.firstIndex(where: { $0.comment == comment }) {
            self.sections[section].settings.append((key, values))
        } else {
            self.sections.append((comment, [(key, values)]))
        }
    }

    func add(to plan: inout FilePlan, host: [String: String]) throws {
        try plan.add(plan.layout.settingsFile, self.text)
        let present = try SiteLayout.text(plan.layout.environmentFile).flatMap {
            SettingsText($0).isSample ? nil : SettingsText($0).opened.text
        }
        let zone = ServiceUnit.variables(inFile: present ?? "")[EnvironmentSettings.variable("zone")]
        try plan.addEnvironment(host.merging(zone.map { ["zone": $0] } ?? [:]) { given, _ in given }, to: present)
    }

    private var text: String {
        let program: String = ProgramName.current
        var text: String = """
            # The settings of all hosts; "\(program) config" lists the available keys. After a change, restart the node, and copy
            # the change to each other host by running this there: ssh THIS_HOST \(program) invite | \(program) join --force -

            """
        for (comment, settings) in self.sections {
            text += "\n# \(comment)\n"
            for (key, values) in settings { text += "\(key): \(SettingsText.yaml(values))\n" }
        }
        guard !self.sections.contains(where: { $0.settings.contains { $0.key == "failover-replay" } }) else {
            return text
        }
        return text + """

            # After a failover, give subscribers with clean sessions or QoS 0 the messages that they missed on these topics.
            # Leave out commands that must not arrive late.
            #failover-replay: ["plant/#"]

            """
    }
}
