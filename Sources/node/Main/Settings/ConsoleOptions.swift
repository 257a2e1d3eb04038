import ArgumentParser
import Dunlin
import DunlinClientCommands
import DunlinConsole
import Logging
import NIOCore
import Support

/// The settings of the HTTP port.
struct ConsoleOptions: ParsableArguments {
    /// The default port. It is used only if no other listener of the node has it.
    static let standardPort = 7948

    @Option(
        help: ArgumentHelp(
            "HTTP port for the web console, API, health checks and metrics; 0 picks a free port, off disables it. (default: \(Self.standardPort))",
            valueName: "port"
        )
    )
    var consolePort: Port?

    @Option(
        help: ArgumentHelp(
            "Address of the web console. (default: --bind if that is a loopback address, otherwise 127.0.0.1)",
            valueName: "addr"
        )
    )
    var consoleBind: BindAddress?

    @Option(
        help: ArgumentHelp(
            "Clients allowed to use the web console, API and metrics without credentials.",
            valueName: "who"
        )
    )
    var consoleAnonymous: ConsoleConfiguration.Anonymous = ConsoleConfiguration().anonymous

    @Option(
        help: ArgumentHelp(
            "File of API tokens. Each line has a permission (metrics, view, operate, publish[:FILTER], disconnect, bans or users), a space and a token.",
            valueName: "file"
        )
    )
    var consoleTokenFile: FilePath?

    @Option(
        help: ArgumentHelp(
            "User of --users or --password-file with full access to the web console and API. Repeatable.",
            valueName: "name"
        )
    )
    var consoleUser: [String] = []

    @Option(
        help: ArgumentHelp(
            "User of --users or --password-file with read-only access to the web console and API. Repeatable.",
            valueName: "name"
        )
    )
    var consoleViewer: [String] = []
}

extension ConsoleConfiguration.Anonymous: SettingValue {}

extension NodeOptions {
    /// Nil without a port.
    var consoleConfiguration: ConsoleConfiguration? {
        guard case .number(let port) = self.consolePort else { return nil }
        var configuration = ConsoleConfiguration()
        configuration.port = port
        configuration.host = self.consoleHost
        configuration.anonymous = self.console.consoleAnonymous
        configuration.tokenFile = self.console.consoleTokenFile?.path
        configuration.certificateFile = self.tls.tlsCert?.path
        configuration.privateKeyFile = self.tls.tlsKey?.path
        configuration.caFile = self.tls.tlsCa?.path
        configuration.minimumTLSVersion = self.tls.tlsMinVersion.version
        configuration.passwordFile = self.access.passwordFile?.path
        configuration.users = self.console.consoleUser
        configuration.viewers = self.console.consoleViewer
        return configuration
    }

    var consoleConflicts: [String] {
        let users = [("console-user", self.console.consoleUser), ("console-viewer", self.console.consoleViewer)]
        guard self.access.passwordFile == nil, !self.access.users else { return [] }
        return users.filter { !$0.1.isEmpty }.map { "\($0.0) needs password-file or users" }
    }

    /// Whether startup fails if the console's port is in use. Otherwise the node continues without a console.
    var needsConsole: Bool { self.console.consolePort != nil || self.console.consoleTokenFile != nil }

    var consoleHost: String {
        if let host = self.console.consoleBind?.host { return host }
        guard let host = self.addresses.bind?.host, let address = try? SocketAddress(ipAddress: host, port: 0),
            address.withIPBytes({ AddressScope($0) }) == .loopback
        else { return "127.0.0.1" }
        return host
    }

    var consolePort: Port { self.console.consolePort ?? .number(ConsoleOptions.standardPort) }
}
