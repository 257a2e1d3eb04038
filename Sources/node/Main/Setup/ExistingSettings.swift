import Dunlin
import DunlinClientCommands
import DunlinControl
import Support

/// The settings of `init`, which are either new or the host's present ones.
protocol EditableSettings {
    mutating func set(_ key: String, to values: [String])
    /// Adds the settings file and the environment file.
    ///
    /// - Parameter host: the values of `SettingsText.hostKeys` that change.
    func add(to plan: inout FilePlan, host: [String: String]) throws
}

/// Changes single settings in the files of a configured host, and keeps everything else, including comments.
struct ExistingSettings: EditableSettings {
    private let current: Settings
    private let path: String
    private let originalText: String
    /// The settings that the package has made, and that are removed.
    private let packaged: [String]
    private var yaml: SettingsText
    private var environment: SettingsText
    /// The new values by key. An empty array removes the setting.
    private var changes: [String: [String]] = [:]

    /// - Returns: nil if the host has no settings yet, apart from `SettingsText.hostKeys`, logging, the control socket
    ///   and those of the package.
    init?(_ current: Settings, _ layout: SiteLayout) throws {
        let environment = SettingsText(try SiteLayout.text(layout.environmentFile) ?? "")
        let packaged: [String] = environment.isConfined ? ["mqtt-bind"] : []
        let neutral = SettingsText.hostKeys + packaged + ["control-socket", "log-level", "log-format", "log-file"]
        guard current.sources.keys.contains(where: { !neutral.contains($0) }) else { return nil }
        let path = current.options.config?.path ?? layout.settingsFile
        let text = try current.options.config.flatMap { _ in try SiteLayout.text(path) }
        // A settings file that has been deleted is written anew.
        guard text != nil || current.options.config == nil else { return nil }
        (self.current, self.path, self.yaml) = (current, path, SettingsText(text ?? ""))
        self.originalText = text ?? ""
        self.environment = environment.opened
        self.packaged = packaged
    }

    /// Whether the settings file was converted from mosquitto's.
    var isConverted: Bool { self.originalText.hasPrefix(MosquittoTranslation.heading) }

    mutating func set(_ key: String, to values: [String]) {
        let isChange: Bool =
            values.isEmpty
            ? self.current.sources[key] != nil : self.current.given(key) != values.joined(separator: ", ")
        self.changes[key] = isChange || self.packaged.contains(key) ? values : nil
    }

    /// Replaces this host's previous address in the settings that name where to listen.
    mutating func replaceAddresses(_ replacements: [String: String]) {
        self.yaml.replace(replacements, onLinesWith: "bind")
        self.environment.replace(replacements, onLinesWith: "bind")
    }

    func add(to plan: inout FilePlan, host: [String: String]) throws {
        var (yaml, environment) = (self.yaml, self.environment)
        var changes = self.changes
        for (key, value) in host where self.current.given(key) != value { changes[key] = [value] }
        var edits: [(line: Int, values: [String])] = []
        var editedKeys: [String] = []
        for (key, values) in changes.sorted(by: { $0.key < $1.key }) {
            switch self.current.sources[key] {
            case .file(_, let line?):
                edits.append((line - 1, values))
                editedKeys.append(key)
            case nil where self.current.options.config != nil && !SettingsText.hostKeys.contains(key):
                yaml.addKey(key, values: values)
                editedKeys.append(key)
            default: environment.setVariable(key, to: values.isEmpty ? nil : values.joined(separator: ","))
            }
        }
        for (line, values) in edits.sorted(by: { $0.line > $1.line }) { yaml.setValue(onLine: line, to: values) }
        if !editedKeys.isEmpty { try self.requireValid(yaml, afterEditing: editedKeys) }
        if self.current.options.config != nil {
            // A file without edits keeps its line endings, so that it does not count as changed.
            let isUnchanged = yaml.lines == SettingsText(self.originalText).lines
            try plan.add(self.path, isUnchanged ? self.originalText : yaml.text)
        }
        try plan.add(plan.layout.environmentFile, environment.text, .ownerOnly)
        try self.verify(plan.settings(), changes)
    }

    /// Refuses edits that have damaged the file, because the parser's errors would describe a text that the operator
    /// has never seen. A file in braces is refused even if it still parses, because it may no longer be JSON.
    private func requireValid(_ yaml: SettingsText, afterEditing keys: [String]) throws(SetupError) {
        let catalogue = SettingCatalogue(self.current.options)
        func isValid(_ text: String) -> Bool {
            ConfigurationFile.read(text, path: self.path, catalogue).problems.isEmpty
        }
        guard SettingsText(self.originalText).isInBraces || !isValid(yaml.text) && isValid(self.originalText) else {
            return
        }
        throw SetupError(
            """
            cannot edit \(keys.joined(separator: ", ")) in \(self.path), so nothing was changed; rewrite the file with \
            one "key: value" per line and without braces or anchors, or make the change by hand
            """
        )
    }

    /// Checks that the edits have worked. They change whole lines, which is not enough for every form of YAML, nor for
    /// settings in the systemd unit.
    private func verify(_ new: Settings, _ changes: [String: [String]]) throws(SetupError) {
        let lost = self.current.sources.keys.filter {
            changes[$0] == nil && new.sources[$0] == nil && !self.packaged.contains($0)
        }
        let remaining = changes.keys.filter { key in
            changes[key] == [] ? new.sources[key] != nil : self.current.sources[key] == .commandLine
        }
        guard let key = (lost + remaining).min() else { return }
        let source = self.current.sources[key]?.description ?? self.path
        throw SetupError("cannot edit the setting \(key) (\(source)); give it a line of its own in \(self.path)")
    }
}
