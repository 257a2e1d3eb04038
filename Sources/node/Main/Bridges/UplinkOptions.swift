import ArgumentParser
import Dunlin
import DunlinAdminCommands
import DunlinClientCommands

/// The flags that define one bridge without a settings file.
struct UplinkOptions: ParsableArguments {
    static let bridgeName: String = "uplink"
    static let keyPrefix: String = "uplink-"

    /// A URL that is displayed without its secrets. It is validated with the rest of the bridge.
    struct Address: ExpressibleByArgument {
        let text: String

        init(argument: String) { self.text = argument }

        var defaultValueDescription: String { BridgeYAML.redacted(address: self.text) }
    }

    @Option(
        help: ArgumentHelp("Remote broker to bridge to, such as mqtts://hq.example.org. Repeatable.", valueName: "url")
    )
    var uplinkTo: [Address] = []

    @Option(help: ArgumentHelp("Client ID at the remote broker.", valueName: "id"))
    var uplinkClientId: String?

    @Option(help: ArgumentHelp("Topics to send to the remote broker. Repeatable.", valueName: "filter"))
    var uplinkOut: [FilterText] = []

    @Option(
        help: ArgumentHelp(
            "Topics to send to the remote broker at once, without a batch. Repeatable.",
            valueName: "filter"
        )
    )
    var uplinkUrgent: [FilterText] = []

    @Option(help: ArgumentHelp("Topics to receive from the remote broker. Repeatable.", valueName: "filter"))
    var uplinkIn: [FilterText] = []

    @Option(
        help: ArgumentHelp("Prefix of all bridged topics at the remote broker, such as site7/.", valueName: "prefix"),
        transform: Self.checkPrefix
    )
    var uplinkPrefix: String?

    @Option(help: ArgumentHelp("Remote topic for the cluster's health, such as site7/health.", valueName: "topic"))
    var uplinkHealthTopic: String?

    @Option(help: ArgumentHelp("Remote topic that shows whether the uplink is connected.", valueName: "topic"))
    var uplinkStateTopic: String?

    @Option(help: ArgumentHelp("User name at the remote broker.", valueName: "name"))
    var uplinkUser: String?

    @Option(help: ArgumentHelp("File that contains the password for the remote broker.", valueName: "file"))
    var uplinkPasswordFile: FilePath?

    @Option(
        help: ArgumentHelp(
            "CA certificates for verifying the remote broker (PEM). (default: those of the system)",
            valueName: "file"
        )
    )
    var uplinkTlsCa: FilePath?

    @Option(help: ArgumentHelp("Client certificate chain for the remote broker (PEM).", valueName: "file"))
    var uplinkTlsCert: FilePath?

    @Option(help: ArgumentHelp("Private key for --uplink-tls-cert (PEM).", valueName: "file"))
    var uplinkTlsKey: FilePath?

    @Option(help: ArgumentHelp("Delay that the uplink may add to a message to save bytes.", valueName: "seconds"))
    var uplinkBatchTime: Seconds<Int> = Seconds(0)

    @Option(help: ArgumentHelp("Keep alive of the uplink; 0 for none.", valueName: "seconds"))
    var uplinkKeepAlive: Seconds<Int> = Seconds(60)

    @Flag(inversion: .prefixedNo, help: "Compress the uplink if the remote broker is a Dunlin node.")
    var uplinkCompression: Bool = true

    var configuration: BridgeConfiguration {
        var bridge: BridgeConfiguration = BridgeConfiguration(
            name: Self.bridgeName,
            to: self.uplinkTo.map(\.text),
            clientID: self.uplinkClientId ?? ""
        )
        let prefix: String = self.uplinkPrefix ?? ""
        let (outgoing, urgent): ([String], [String]) = (self.uplinkOut.map(\.text), self.uplinkUrgent.map(\.text))
        for filter in outgoing + urgent.filter({ !outgoing.contains($0) }) {
            var rule: BridgeRule = BridgeRule(filter, as: prefix.isEmpty ? nil : prefix + filter)
            rule.isUrgent = urgent.contains(filter)
            bridge.outgoing.append(rule)
        }
        for filter in self.uplinkIn.map(\.text) {
            bridge.incoming.append(BridgeRule(prefix + filter, as: prefix.isEmpty ? nil : filter))
        }
        bridge.healthTopic = self.uplinkHealthTopic
        bridge.stateTopic = self.uplinkStateTopic
        bridge.userName = self.uplinkUser
        bridge.passwordFile = self.uplinkPasswordFile?.path
        bridge.caFile = self.uplinkTlsCa?.path
        bridge.certificateFile = self.uplinkTlsCert?.path
        bridge.privateKeyFile = self.uplinkTlsKey?.path
        bridge.batchTime = .seconds(self.uplinkBatchTime.value)
        bridge.keepAlive = .seconds(self.uplinkKeepAlive.value)
        bridge.usesCompression = self.uplinkCompression
        return bridge
    }

    /// The required settings that are not set, each with an example.
    var missing: [String] {
        var missing: [String] = []
        if self.uplinkTo.isEmpty { missing.append("uplink-to, such as mqtts://hq.example.org") }
        if self.uplinkClientId == nil { missing.append("uplink-client-id, such as gateway-7") }
        if self.uplinkOut.isEmpty, self.uplinkUrgent.isEmpty, self.uplinkIn.isEmpty, self.uplinkHealthTopic == nil {
            missing.append("uplink-out or uplink-in, such as 'plant/#'")
        }
        return missing
    }

    private static func checkPrefix(_ text: String) throws -> String {
        guard text.hasSuffix("/"), !text.contains("+"), !text.contains("#") else {
            throw WrongValue(valid: "a topic prefix that ends in / and has no wildcards, such as site7/")
        }
        return text
    }
}

extension Seconds: SettingForm where Value == Int {
    static var valid: String { "a whole number of seconds, such as 10" }
}
