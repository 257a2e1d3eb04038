import ArgumentParser
import Dunlin

/// What clients are served, and how they are named. A listener of the settings file may have other values.
struct ClientOptions: ParsableArguments {
    private static let standard = BrokerConfiguration.Listener(host: "", port: 0)

    @Option(help: ArgumentHelp("The highest QoS that is served.", valueName: "qos"))
    var maxQos = MessageQoS.two

    @Option(
        help: ArgumentHelp(
            "A version of MQTT that is served; may be given several times. (default: all)",
            valueName: "version"
        )
    )
    var protocolVersion: [MQTTVersion] = []

    @Flag(inversion: .prefixedNo, help: "A client may leave its identifier to the node.")
    var emptyClientId = Self.standard.allowsEmptyClientID

    @Option(help: ArgumentHelp("What the identifiers begin with that the node assigns.", valueName: "text"))
    var clientIdPrefix = ClientIDPrefix(text: Self.standard.assignedClientIDPrefix)

    @Flag(inversion: .prefixedNo, help: "A client's user name replaces its identifier.")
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
        "up to \(BrokerConfiguration.Listener.prefixBytesMax) printable ASCII characters without spaces, as in auto-"

    var text: String

    var defaultValueDescription: String { self.text }
}

extension ClientIDPrefix {
    init?(argument: String) {
        guard BrokerConfiguration.Listener.isClientIDPrefix(argument) else { return nil }
        self.text = argument
    }
}
