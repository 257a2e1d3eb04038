import Dunlin
import Support

/// Formats a bridge in the syntax of the settings file.
enum BridgeYAML {
    /// Replaces a secret in displayed settings.
    static let hidden: String = "***"

    /// The keys that differ from their defaults, without indentation or the bridge's name.
    static func lines(_ bridge: BridgeConfiguration, showsPassword: Bool) -> [String] {
        let shown: BridgeConfiguration = showsPassword ? bridge : Self.redacted(bridge)
        let defaults: BridgeConfiguration = BridgeConfiguration(name: bridge.name, to: [], clientID: "")
        var lines: [String] = []
        for key in BridgeKey.all {
            switch key.kind {
            case .scalar(let scalar):
                guard let text: String = scalar.get(shown), text != scalar.get(defaults) else { continue }
                lines.append("\(key.name): \(YAMLText.item(text))")
            case .list(let path):
                let items: [String] = shown[keyPath: path]
                if !items.isEmpty { lines.append("\(key.name): \(YAMLText.list(items))") }
            case .rules(let path):
                let rules: [BridgeRule] = shown[keyPath: path]
                if !rules.isEmpty { lines.append("\(key.name):") }
                for rule in rules { lines.append("  - \(Self.rule(rule))") }
            }
        }
        return lines
    }

    static func rule(_ rule: BridgeRule) -> String {
        var options: String = ""
        if !rule.except.isEmpty { options += ", except: \(YAMLText.list(rule.except))" }
        if let destination: String = rule.destination { options += ", as: \(YAMLText.item(destination))" }
        if rule.qos != .atLeastOnce { options += ", qos: \(rule.qos.rawValue)" }
        if rule.isUrgent { options += ", urgent: true" }
        let isShort: Bool = options.isEmpty && FilterText.isPlausible(rule.topics)
        return isShort ? YAMLText.item(rule.topics) : "{topics: \(YAMLText.item(rule.topics))\(options)}"
    }

    static func redacted(_ bridge: BridgeConfiguration) -> BridgeConfiguration {
        var result: BridgeConfiguration = bridge
        if result.password != nil { result.password = Self.hidden }
        if result.proxyPassword != nil { result.proxyPassword = Self.hidden }
        result.proxy = bridge.proxy.map(Self.redacted(address:))
        result.addresses = bridge.addresses.map(Self.redacted(address:))
        return result
    }

    /// Hides the credentials of a URL, and its query, in which WebSocket services accept tokens. The URL may be invalid.
    static func redacted(address: String) -> String {
        let start: String.Index = address.firstRange(of: "://")?.upperBound ?? address.startIndex
        let rest: Substring = address[start...]
        let end: String.Index = rest.firstIndex(of: "?") ?? rest.endIndex
        let query: String = end == rest.endIndex ? "" : "?\(Self.hidden)"
        guard let at: String.Index = rest.lastIndex(of: "@") else { return "\(address[..<end])\(query)" }
        // Either the password contains "?" or the query contains "@", so any part may be secret.
        guard at < end else { return "\(address[..<start])\(Self.hidden)" }
        return "\(address[..<start])\(Self.hidden)\(rest[at..<end])\(query)"
    }
}
