import ArgumentParser
import Dunlin

/// The settings of a listener for MQTT clients.
struct ListenerSettings {
    var name: String
    /// The port; nil for the default of a TLS listener, which is enabled only if there is a certificate.
    var port: Port?
    var transport: ListedListener.Transport
    var bind: BindAddress?
    var anonymous: AnonymousClients?
    var maxConnections: Maximum
    var proxyProtocol: Bool
    /// Nil for the four listeners that have flags.
    var listed: ListedListener?

    /// The name of one of the listener's settings in error messages.
    func title(of key: String) -> String {
        self.listed == nil ? "\(self.name)-\(key)" : "listeners.\(self.name).\(key)"
    }
}

/// MQTT over TCP.
struct MQTTListenerOptions: OptionsWithTraits {
    static let traits: SettingTraits = SettingTraits(CodingKeys.self, sameOnAllNodes: [.mqttAnonymous])

    @Option(help: ArgumentHelp("Port for MQTT over TCP; 0 picks a free port, off disables it.", valueName: "port"))
    var mqttPort = Port.number(1883)

    @Option(
        help: ArgumentHelp(
            "Address of the TCP listener. Overrides --bind. WebSocket and unconfigured cluster ports follow it.",
            valueName: "addr"
        )
    )
    var mqttBind: BindAddress?

    @Option(
        help: ArgumentHelp(
            "Clients allowed on the TCP listener without credentials. Overrides --anonymous.",
            valueName: "who"
        )
    )
    var mqttAnonymous: AnonymousClients?

    @Option(help: ArgumentHelp("Maximum concurrent connections to the TCP listener.", valueName: "count"))
    var mqttMaxConnections = Maximum.unlimited

    @Flag(inversion: .prefixedNo, help: "Require a PROXY protocol header on the TCP listener.")
    var mqttProxyProtocol = false

    var settings: ListenerSettings {
        ListenerSettings(
            name: "mqtt",
            port: self.mqttPort,
            transport: .mqtt,
            bind: self.mqttBind,
            anonymous: self.mqttAnonymous,
            maxConnections: self.mqttMaxConnections,
            proxyProtocol: self.mqttProxyProtocol
        )
    }
}

/// MQTT over TLS.
struct MQTTSListenerOptions: OptionsWithTraits {
    static let traits: SettingTraits = SettingTraits(CodingKeys.self, sameOnAllNodes: [.mqttsAnonymous])

    @Option(
        help: ArgumentHelp("Port for MQTT over TLS. (default: 8883 with --tls-cert, otherwise off)", valueName: "port")
    )
    var mqttsPort: Port?

    @Option(help: ArgumentHelp("Address of the TLS listener. Overrides --bind.", valueName: "addr"))
    var mqttsBind: BindAddress?

    @Option(
        help: ArgumentHelp(
            "Clients allowed on the TLS listener without credentials. Overrides --anonymous.",
            valueName: "who"
        )
    )
    var mqttsAnonymous: AnonymousClients?

    @Option(help: ArgumentHelp("Maximum concurrent connections to the TLS listener.", valueName: "count"))
    var mqttsMaxConnections = Maximum.unlimited

    @Flag(inversion: .prefixedNo, help: "Require a PROXY protocol header on the TLS listener.")
    var mqttsProxyProtocol = false

    var settings: ListenerSettings {
        ListenerSettings(
            name: "mqtts",
            port: self.mqttsPort,
            transport: .mqtts,
            bind: self.mqttsBind,
            anonymous: self.mqttsAnonymous,
            maxConnections: self.mqttsMaxConnections,
            proxyProtocol: self.mqttsProxyProtocol
        )
    }
}

/// MQTT over WebSocket.
struct WSListenerOptions: OptionsWithTraits {
    static let traits: SettingTraits = SettingTraits(CodingKeys.self, sameOnAllNodes: [.wsAnonymous, .wsTrustedProxy])

    @Option(
        help: ArgumentHelp("Port for MQTT over WebSocket; 0 picks a free port, off disables it.", valueName: "port")
    )
    var wsPort = Port.number(8083)

    @Option(
        help: ArgumentHelp(
            "Address of the WebSocket listener. (default: the narrower of --mqtt-bind and --bind)",
            valueName: "addr"
        )
    )
    var wsBind: BindAddress?

    @Option(
        help: ArgumentHelp(
            "Clients allowed on the WebSocket listener without credentials. Overrides --anonymous.",
            valueName: "who"
        )
    )
    var wsAnonymous: AnonymousClients?

    @Option(help: ArgumentHelp("Maximum concurrent connections to the WebSocket listener.", valueName: "count"))
    var wsMaxConnections = Maximum.unlimited

    @Flag(inversion: .prefixedNo, help: "Require a PROXY protocol header on the WebSocket listener.")
    var wsProxyProtocol = false

    @Option(help: ArgumentHelp("URL path of the WebSocket listeners; / is always accepted too.", valueName: "path"))
    var wsPath = WebSocketPath.standard

    @Option(
        help: ArgumentHelp(
            "Allowed Origin for WebSocket clients. Repeatable. (default: any if clients are authenticated, otherwise only apps and pages on localhost or private IP addresses)",
            valueName: "origin"
        )
    )
    var wsOrigin: [String] = []

    @Option(
        help: ArgumentHelp(
            "IP address or network of a proxy whose X-Forwarded-For header gives a WebSocket client's address. Repeatable.",
            valueName: "address"
        )
    )
    var wsTrustedProxy: [ProxyAddress] = []

    var settings: ListenerSettings {
        ListenerSettings(
            name: "ws",
            port: self.wsPort,
            transport: .ws,
            bind: self.wsBind,
            anonymous: self.wsAnonymous,
            maxConnections: self.wsMaxConnections,
            proxyProtocol: self.wsProxyProtocol
        )
    }
}

/// MQTT over WebSocket over TLS.
struct WSSListenerOptions: OptionsWithTraits {
    static let traits: SettingTraits = SettingTraits(CodingKeys.self, sameOnAllNodes: [.wssAnonymous])

    @Option(
        help: ArgumentHelp(
            "Port for MQTT over secure WebSocket. (default: 8084 with --tls-cert, otherwise off)",
            valueName: "port"
        )
    )
    var wssPort: Port?

    @Option(
        help: ArgumentHelp(
            "Address of the secure WebSocket listener. (default: the narrower of --mqtts-bind and --bind)",
            valueName: "addr"
        )
    )
    var wssBind: BindAddress?

    @Option(
        help: ArgumentHelp(
            "Clients allowed on the secure WebSocket listener without credentials. Overrides --anonymous.",
            valueName: "who"
        )
    )
    var wssAnonymous: AnonymousClients?

    @Option(help: ArgumentHelp("Maximum concurrent connections to the secure WebSocket listener.", valueName: "count"))
    var wssMaxConnections = Maximum.unlimited

    @Flag(inversion: .prefixedNo, help: "Require a PROXY protocol header on the secure WebSocket listener.")
    var wssProxyProtocol = false

    var settings: ListenerSettings {
        ListenerSettings(
            name: "wss",
            port: self.wssPort,
            transport: .wss,
            bind: self.wssBind,
            anonymous: self.wssAnonymous,
            maxConnections: self.wssMaxConnections,
            proxyProtocol: self.wssProxyProtocol
        )
    }
}

/// The value of `--ws-path`.
struct WebSocketPath: SettingValue, Equatable {
    static let valid = "a path that starts with / and contains no spaces or ?, such as /mqtt"
    static let standard = WebSocketPath(path: BrokerConfiguration.Listener.WebSocketOptions().path)

    var path: String

    private init(path: String) {
        self.path = path
    }

    init?(argument: String) {
        guard argument.hasPrefix("/"), !argument.contains("?"),
            argument.utf8.allSatisfy({ (0x21...0x7e).contains($0) })
        else { return nil }
        self.path = argument
    }

    var defaultValueDescription: String { self.path }
}
