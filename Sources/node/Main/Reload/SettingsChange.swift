import DunlinControl

/// The difference between the settings in force and those of an edited file.
struct SettingsChange: Sendable {
    /// Besides these, the settings of bridges and each listener's `connect-rate` can change while a node runs.
    static let reloadableKeys: Set<String> = [
        "log-level", "log-format", "log-file", "connect-timeout", "max-connections", "max-connections-per-address",
        "connect-rate", "flap-connects", "flap-within", "flap-hold-off", "client-message-rate", "client-byte-rate",
        "max-keep-alive", "max-keep-alive-mqtt3", "max-sessions", "max-session-expiry", "max-subscriptions",
        "max-subscription-bytes", "max-topic-levels", "max-topic-length", "max-inflight", "max-queued-messages",
        "max-queued-bytes", "queue-full", "queue-qos0", "share-strategy", "max-retained-messages", "max-retained-bytes",
        "memory-mark", "strict-topics",
    ]

    /// The settings in force afterwards.
    let items: [SettingsRequest.Item]
    /// The same for the values that `items` hides.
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
        self.appliedKeys = changed.filter(Self.isReloadable)
        self.ignoredKeys = changed.filter { !Self.isReloadable($0) }
        self.items = current.filter { !Self.isReloadable($0.setting) } + edited.filter { Self.isReloadable($0.setting) }
        self.secrets = currentSecrets.filter { !Self.isReloadable($0.key) }
            .merging(editedSecrets.filter { Self.isReloadable($0.key) }) { $1 }
    }

    private static func isReloadable(_ key: String) -> Bool {
        Self.reloadableKeys.contains(key) || key.hasSuffix(".connect-rate") || key.hasPrefix("\(BridgeSection.key).")
            || key.hasPrefix(UplinkOptions.keyPrefix)
    }

    private static func values(_ items: [SettingsRequest.Item], secrets: [String: String]) -> [String: String] {
        Dictionary(items.compactMap { item in (secrets[item.setting] ?? item.value).map { (item.setting, $0) } }) {
            "\($0)\n\($1)"
        }
    }
}
