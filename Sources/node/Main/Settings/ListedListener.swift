import ArgumentParser
import Dunlin
import DunlinAdminCommands

/// An item of `listeners:` in the settings file. Its keys are declared as flags, so that they are read and checked as all
/// other settings are.
struct ListedListener: ParsableArguments {
    static let key = "listeners"
    /// The maximum number of listeners. Their names and ports must fit into the 512 bytes that gossip has for all tags
    /// of a node.
    static let countMax = 12

    enum Transport: String, SettingValue, CaseIterable {
        case mqtt, mqtts, ws, wss

        var isSecure: Bool { self == .mqtts || self == .wss }
        var isWebSocket: Bool { self == .ws || self == .wss }

        var standardPort: Int {
            switch self {
            case .mqtt: 1883
            case .mqtts: 8883
            case .ws: 8083
            case .wss: 8084
            }
        }
    }

    @Option(transform: Self.checkName) var name: String?
    @Option var transport = Transport.mqtt
    @Option var port: Port?
    @Option var bind: BindAddress?
    @Option var ipVersion: ListenerIPVersion?
    @Option(transform: Self.checkSocket) var socket: String?
    @Option var anonymous: AnonymousClients?
    @Option var passwordFile: ListenerFile?
    @Option var aclFile: ListenerFile?
    @Option var maxConnections = Maximum.unlimited
    @Option var connectRate = RateLimit(BrokerConfiguration.Listener(host: "", port: 0).connectRate)
    @Flag(inversion: .prefixedNo) var proxyProtocol = false
    @Option(transform: Self.checkMountPoint) var mountPoint: String?
    @Option var wsPath = WebSocketPath.standard
    @Option var wsOrigin: [String] = []
    @OptionGroup var tls: TLSOptions
    @OptionGroup var clients: ClientOptions

    var settings: ListenerSettings {
        ListenerSettings(
            name: self.name ?? self.transport.rawValue,
            port: self.port ?? .number(self.socket == nil ? self.transport.standardPort : 0),
            transport: self.transport,
            bind: self.bind,
            anonymous: self.anonymous,
            maxConnections: self.maxConnections,
            proxyProtocol: self.proxyProtocol,
            listed: self
        )
    }

    /// Keys that contradict each other.
    ///
    /// - Parameter own: the keys of the item itself.
    func conflicts(own: [String]) -> [String] {
        let useless = own.compactMap { key -> String? in
            if key.hasPrefix("tls-"), !self.transport.isSecure { return "\(key) needs the transport mqtts or wss" }
            if key.hasPrefix("ws-"), !self.transport.isWebSocket { return "\(key) needs the transport ws or wss" }
            if key == "ip-version", self.socket == nil, let host: String = self.bind?.host,
                let version: ListenerIPVersion = ListenerIPVersion.ofAddress(host), version != self.ipVersion
            {
                return "ip-version does not match the IPv\(version.rawValue) address in bind: change one of them"
            }
            guard self.socket != nil, ["port", "bind", "ip-version"].contains(key) else { return nil }
            return "\(key) cannot be combined with socket: define two separate listeners"
        }
        guard self.transport.isSecure else { return useless }
        guard self.tls.tlsCert != nil || self.tls.tlsKey != nil else {
            return useless + ["the transport \(self.transport) needs a certificate: set tls-cert and tls-key"]
        }
        return useless + self.tls.conflicts
    }

    private static func checkName(_ text: String) throws -> String {
        let isPlain = text.allSatisfy { $0.isASCII && ($0.isLetter || $0.isNumber || $0 == "-" || $0 == "_") }
        // The reserved names are fields of the `ready` line.
        guard (1...16).contains(text.count), isPlain, !["name", "gossip", "link", "console"].contains(text) else {
            throw WrongValue(
                valid: "up to 16 letters, digits, - and _, but not name, gossip, link or console, such as hall2"
            )
        }
        return text
    }

    private static func checkSocket(_ text: String) throws -> String {
        guard text.hasPrefix("/"), !text.hasSuffix("/"), text.utf8.count <= 103, !text.contains(where: \.isWhitespace)
        else {
            throw WrongValue(valid: "an absolute path of up to 103 bytes without spaces, such as /run/mqtt/dunlin.sock")
        }
        return text
    }

    private static func checkMountPoint(_ text: String) throws -> String {
        guard MountPoint(text) != nil else { throw WrongValue(valid: MountPoint.valid) }
        return text
    }
}
