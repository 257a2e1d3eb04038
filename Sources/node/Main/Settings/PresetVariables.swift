/// The variables that the systemd unit and the container image set, and that a user may therefore not know about.
///
/// They override the settings file like any other variable. Preferring the file would start an existing installation
/// on an empty data directory.
enum PresetVariables {
    private static let keys: Set<String> = ["data", "console-bind"]

    /// Returns a warning for each value in the file that one of these variables replaces with a different one.
    static func warnings(file: [SettingEntry], effective: [String: SettingEntry]) -> [String] {
        var warnings: [String] = []
        for entry in file where Self.keys.contains(entry.key) {
            guard let winner: SettingEntry = effective[entry.key], winner.values != entry.values,
                case .variable(let name) = winner.source
            else { continue }
            let advice: String = entry.key == "data" ? "move any existing data there and " : ""
            warnings.append(
                """
                \(name)=\(winner.values.joined()) overrides \(entry.key) in \(entry.source); to use the file's value, \
                \(advice)set \(name) to an empty value in /etc/dunlin/dunlin.env or the container's environment
                """
            )
        }
        return warnings
    }
}
