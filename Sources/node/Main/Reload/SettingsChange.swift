import DunlinControl

/// The difference between the settings in force and those of an edited file.
struct SettingsChange: Sendable {
    /// The settings in force afterwards.
    let items: [SettingsRequest.Item]
    /// The unredacted values of the secret settings in force afterwards, which `items` hides.
    let secrets: [String: String]
    let appliedKeys: [String]
    /// Changed settings that require a restart.
    let ignoredKeys: [String]

    init(_ settings: Settings, current: [SettingsRequest.Item], currentSecrets: [String: String] = [:]) {
        let edited: [SettingsRequest.Item] = settings.items
        let editedSecrets: [String: String] = SecretSettings.values(in: settings.options)
        let old: [String: String] = Self.values(current, secrets: currentSecrets)
        let new: [String: String] = Self.values(edited, secrets: editedSecrets)
        let changed: [String] = Set(old.keys).union(new.keys).filter { old[$0] != new[$0] }.sorted()
        let reloadable = settings.traits.reloadable
        let isReloadable = { (key: String) -> Bool in reloadable.contains(key) || Self.isBridgeOrListenerRate(key) }
        self.appliedKeys = changed.filter(isReloadable)
        self.ignoredKeys = changed.filter { !isReloadable($0) }
        self.items = current.filter { !isReloadable($0.setting) } + edited.filter { isReloadable($0.setting) }
        self.secrets = currentSecrets.filter { !isReloadable($0.key) }
            .merging(editedSecrets.filter { isReloadable($0.key) }) { $1 }
    }

    /// A reload also replaces the bridges as a whole, and the `connect-rate` of each item in `listeners`.
    private static func isBridgeOrListenerRate(_ key: String) -> Bool {
        key.hasPrefix("\(BridgeSection.key).") || key.hasPrefix(UplinkOptions.keyPrefix)
            || key.hasSuffix(".connect-rate")
    }

    private static func values(_ items: [SettingsRequest.Item], secrets: [String: String]) -> [String: String] {
        Dictionary(items.compactMap { item in (secrets[item.setting] ?? item.value).map { (item.setting, $0) } }) {
            "\($0)\n\($1)"
        }
    }
}
