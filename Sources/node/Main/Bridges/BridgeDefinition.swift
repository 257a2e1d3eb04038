import Dunlin
import DunlinControl

/// A bridge with the sources of its settings, so that errors can name a line, variable or flag.
struct BridgeDefinition: Equatable, Sendable {
    var configuration: BridgeConfiguration
    /// The line of the bridge's name; nil for the bridge that the `uplink-*` settings define.
    var source: SettingEntry.Source?
    var keySources: [String: SettingEntry.Source] = [:]
    /// The lines of list items, by key.
    var itemSources: [String: [SettingEntry.Source]] = [:]
    /// Whether a value is missing or unreadable. Validation would then only report the consequences.
    var isIncomplete: Bool = false

    /// The keys that the file sets, without secrets. The `uplink-*` settings have their own rows.
    var rows: [SettingsRequest.Item] {
        guard self.source != nil else { return [] }
        let shown: BridgeConfiguration = BridgeYAML.redacted(self.configuration)
        return BridgeKey.all.compactMap { (key: BridgeKey) -> SettingsRequest.Item? in
            guard let source: SettingEntry.Source = self.keySources[key.name] else { return nil }
            let text: String =
                switch key.kind {
                case .scalar(let scalar): scalar.get(shown) ?? ""
                case .list(let path): shown[keyPath: path].joined(separator: ", ")
                case .rules(let path): shown[keyPath: path].map(BridgeYAML.rule).joined(separator: ", ")
                }
            return SettingsRequest.Item(
                setting: "bridges.\(shown.name).\(key.name)",
                value: text.isEmpty ? nil : text,
                from: source.description
            )
        }
    }

    /// Formats the error with the location of the setting to correct.
    func describe(_ error: BridgeConfigurationError) -> String {
        var problem: String = error.problem
        for address in self.configuration.addresses {
            let shown: String = BridgeYAML.redacted(address: address)
            if shown != address { problem = problem.replacing(address, with: shown) }
        }
        return "\(self.place(of: error.key, index: error.index)): \(problem)"
    }

    func place(of key: String, index: Int?) -> String {
        guard let start: SettingEntry.Source = self.source else {
            let setting: String = UplinkOptions.keyPrefix + key
            guard let source: SettingEntry.Source = self.keySources[key] else { return setting }
            return SettingEntry(key: setting, values: [], source: source).place
        }
        var source: SettingEntry.Source = self.keySources[key] ?? start
        if let index, let items: [SettingEntry.Source] = self.itemSources[key], items.indices.contains(index) {
            source = items[index]
        }
        let suffix: String = BridgeKey.all.contains { $0.name == key } ? ".\(key)" : ""
        return "\(source): bridges.\(self.configuration.name)\(suffix)"
    }
}
