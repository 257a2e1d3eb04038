import ArgumentParser
import Dunlin

/// The value of a listener's `password-file` or `acl-file`.
struct ListenerFile: SettingValue {
    static let valid: String = "a path, or off, such as /etc/dunlin/file"
    static let keywords: Set<String> = ["off", "none"]

    let defaultValueDescription: String
    let file: BrokerConfiguration.Listener.AccessFile

    init?(argument: String) {
        guard !argument.isEmpty else { return nil }
        self.defaultValueDescription = argument
        self.file = Self.keywords.contains(argument.lowercased()) ? .off : .path(argument)
    }
}

/// The value of a listener's `ip-version`.
enum ListenerIPVersion: String, SettingValue, CaseIterable {
    case v4 = "4"
    case v6 = "6"

    var version: BrokerConfiguration.Listener.IPVersion { self == .v4 ? .v4 : .v6 }

    /// The address that stands for all addresses of this version.
    var wildcard: String { self == .v4 ? "0.0.0.0" : "::" }

    /// The version of an IP address; nil for the name of a host or interface.
    static func ofAddress(_ host: String) -> ListenerIPVersion? {
        if host.contains(":") { return ListenerIPVersion.v6 }
        return host.allSatisfy({ $0.isNumber || $0 == "." }) ? ListenerIPVersion.v4 : nil
    }
}

/// A value of `--ws-trusted-proxy`.
struct ProxyAddress: SettingValue {
    static let valid: String = TrustedProxies.valid

    let text: String

    init?(argument: String) {
        guard AddressRange(argument) != nil else { return nil }
        self.text = argument
    }

    var defaultValueDescription: String { self.text }
}
