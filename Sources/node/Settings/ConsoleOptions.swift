import ArgumentParser
import Dunlin
import DunlinConsole
import Logging
import NIOCore
import Support

/// How programs ask the node by HTTP.
struct ConsoleOptions: ParsableArguments {
    /// The port unless one is set. Then nothing else of the node must have it.
    static let standardPort = 7948

    @Option(
        help: ArgumentHelp(
            "The port for probes and metrics by HTTP; 0 takes a free one, off turns it off. (default: \(Self.standardPort))",
            valueName: "port"
        )
    )
    var consolePort: Port?

    @Option(
        help: ArgumentHelp(
            "The address for it. (default: that of bind if it is loopback, else 127.0.0.1)",
            valueName: "addr"
        )
    )
    var consoleBind: BindAddress?

    @Option(
        help: ArgumentHelp(
            "Who needs no login and no token. (default: nobody where MQTT clients need a login, else loopback)",
            valueName: "who"
        )
    )
    var consoleAnonymous: ConsoleConfiguration.Anonymous?

    @Option(
        help: ArgumentHelp(
            "Tokens: lines with metrics, view or operate, a space and the token.",
            valueName: "file"
        )
    )
    var consoleTokenFile: FilePath?

    @Option(
        help: ArgumentHelp(
            "A user of the password file who may log in by HTTP, see everything and act. May be repeated.",
            valueName: "name"
        )
    )
    var consoleUser: [String] = []

    @Option(
        help: ArgumentHelp(
            "A user of the password file who may log in by HTTP and look. May be repeated.",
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
        configuration.anonymous = self.consoleAnonymous
        configuration.tokenFile = self.console.consoleTokenFile?.path
        configuration.certificateFile = self.tls.tlsCert?.path
        configuration.privateKeyFile = self.tls.tlsKey?.path
        configuration.passwordFile = self.access.passwordFile?.path
        configuration.users = self.console.consoleUser
        configuration.viewers = self.console.consoleViewer
        return configuration
    }

    var consoleConflicts: [String] {
        let users = [("console-user", self.console.consoleUser), ("console-viewer", self.console.consoleViewer)]
        guard self.access.passwordFile == nil else { return [] }
        return users.filter { !$0.1.isEmpty }.map { "\($0.0) needs password-file, the file with the passwords" }
    }

    /// A node whose port is taken does not start. Else it goes on without one.
    var needsConsole: Bool { self.console.consolePort != nil || self.console.consoleTokenFile != nil }

    var consoleHost: String {
        if let host = self.console.consoleBind?.host { return host }
        guard let host = self.addresses.bind?.host, let address = try? SocketAddress(ipAddress: host, port: 0),
            address.withIPBytes({ AddressScope($0) }) == .loopback
        else { return "127.0.0.1" }
        return host
    }

    /// Who need not log in to MQTT may see all of it, so the console tells nothing new.
    var consoleAnonymous: ConsoleConfiguration.Anonymous {
        if let anonymous = self.console.consoleAnonymous { return anonymous }
        let isOpen = self.access.standingAnonymous(certificatesAreRequired: self.requiresCertificates) != .nobody
        return isOpen && self.access.aclFile == nil && self.listed.allSatisfy { $0.mountPoint == nil }
            ? .loopback : .nobody
    }

    /// Earlier releases had no such port, so another one that is set must not collide with it.
    var consolePort: Port {
        if let port = self.console.consolePort { return port }
        let standard = Port.number(ConsoleOptions.standardPort)
        let others = self.listenerSettings.map(self.port) + [self.addresses.gossipPort, self.addresses.linkPort]
        return others.contains(standard) ? .off : standard
    }
}
