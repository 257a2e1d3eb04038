import ArgumentParser
import Dunlin
import DunlinClientCommands

/// Which clients are accepted, and how they are identified. A listener in the settings file can override these.
struct ClientOptions: OptionsWithTraits {
    static let traits: SettingTraits = SettingTraits(
        CodingKeys.self,
        sameOnAllNodes: [.maxQos, .protocolVersion, .emptyClientId, .userNameAsClientId]
    )

    private static let standard = BrokerConfiguration.Listener(host: "", port: 0)

    @Option(help: ArgumentHelp("Highest QoS level that clients may use.", valueName: "qos"))
    var maxQos = MessageQoS.two

    @Option(
        help: ArgumentHelp(
            "MQTT version to accept. Repeatable. (default: all)",
            valueName: "version"
        )
    )
    var protocolVersion: [MQTTVersion] = []

    @Flag(inversion: .prefixedNo, help: "Accept clients with an empty client ID and assign one.")
    var emptyClientId = Self.standard.allowsEmptyClientID

    @Option(help: ArgumentHelp("Prefix of client IDs that the node assigns.", valueName: "text"))
    var clientIdPrefix = ClientIDPrefix(text: Self.standard.assignedClientIDPrefix)

    @Flag(inversion: .prefixedNo, help: "Replace each client's ID with its user name.")
    var userNameAsClientId = false

    func apply(to listener: inout BrokerConfiguration.Listener) {
        listener.maximumQoS = self.maxQos.qos
        if !self.protocolVersion.isEmpty { listener.protocolVersions = self.protocolVersion.map(\.version) }
        listener.allowsEmptyClientID = self.emptyClientId
        listener.assignedClientIDPrefix = self.clientIdPrefix.text
        listener.usesUserNameAsClientID = self.userNameAsClientId
    }
}

extension MessageQoS: SettingValue {}

/// A value of `--protocol-version`.
enum MQTTVersion: String, SettingValue, CaseIterable {
    case v31 = "3.1"
    case v311 = "3.1.1"
    case v5 = "5"

    init?(argument: String) { self.init(rawValue: argument == "5.0" ? "5" : argument) }

    var version: ProtocolVersion {
        switch self {
        case .v31: .v31
        case .v311: .v311
        case .v5: .v5
        }
    }
}

/// The value of `--client-id-prefix`.
struct ClientIDPrefix: SettingValue {
    static let valid =
        "up to \(BrokerConfiguration.Listener.prefixBytesMax) printable ASCII characters without spaces, such as auto-"

    var text: String

    var defaultValueDescription: String { self.text }
}

extension ClientIDPrefix {
    init?(argument: String) {
        guard BrokerConfiguration.Listener.isClientIDPrefix(argument) else { return nil }
        self.text = argument
    }
}
