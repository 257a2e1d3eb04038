import ArgumentParser
import Dunlin
import DunlinControl
import Support

/// The settings of a node from all sources: defaults, file, environment, command line. Later ones override earlier
/// ones.
///
/// Each source is converted to `SettingEntry` values, which the argument parser validates. The entries that are not
/// overridden are then parsed as one command line. Types, ranges and error messages are therefore defined only once,
/// and each error names its source.
struct Settings {
    /// Meaningful only if there are no problems.
    private(set) var options: NodeOptions
    /// All errors, each with its place and advice.
    private(set) var problems: [String]
    /// Warnings about values that are accepted but have no effect.
    private(set) var warnings: [String] = []
    /// The settings that do not have their defaults, by key.
    private(set) var entries: [String: SettingEntry] = [:]
    private(set) var bridges: BridgeList = BridgeList()
    private var listenerItems: [SettingsRequest.Item] = []

    /// Collects the settings.
    ///
    /// - Parameters:
    ///   - arguments: the command line, which was checked already. Words that are not settings are ignored.
    ///   - readFile: returns the configuration file's text, or throws the reason why it cannot.
    /// - Throws: only if the declaration of the flags is wrong, which a test would show.
    init(
        arguments: [String],
        environment: [String: String],
        readFile: (String) throws -> String
    ) throws {
        self.options = try NodeOptions.parse([])
        let catalogue = SettingCatalogue(self.options)
        let commandLine = CommandLineSettings.read(arguments, catalogue)
        let variables = EnvironmentSettings.read(environment, catalogue)
        var file = SettingLayer()
        let path = (variables.entries + commandLine.entries).last { $0.key == SettingCatalogue.fileKey }?.values.last
        if let path {
            do {
                file = ConfigurationFile.read(try readFile(path), path: path, catalogue)
            } catch {
                file.problems.append("\(path): \(error)")
            }
        }
        self.problems = file.problems + variables.problems
        var winners: [String: SettingEntry] = [:]
        for entry in file.entries + variables.entries + commandLine.entries { winners[entry.key] = entry }
        self.entries = winners
        self.warnings = PresetVariables.warnings(file: file.entries, effective: winners)
        var merged = catalogue.arguments(of: winners)
        let list = try file.listeners.map { try ListenerList($0, node: winners) }
        if list != nil {
            // A `listeners` list turns off the default listeners, unless their ports are set explicitly.
            let ports = ListedListener.Transport.allCases.map { "\($0)-port" }
            merged += ports.filter { winners[$0] == nil }.map { "--\($0)=off" }
        }
        self.options = try NodeOptions.parse(merged)
        // An operator who closes plain MQTT does not expect it to stay available over WebSocket.
        if self.options.mqttListener.mqttPort == .off, !winners.keys.contains(where: { $0.hasPrefix("ws-") }) {
            self.options.wsListener.wsPort = .off
        }
        self.options.listed = list?.listeners ?? []
        self.options.storage.defaultDirectory = DataLocation.defaultPath(
            node: self.options.cluster.name ?? ClusterNode.defaultName(bind: self.options.addresses.bind?.host),
            environment: environment
        )
        self.options.limits.givenKeys = Array(winners.keys)
        self.listenerItems = list?.rows ?? []
        self.warnings += self.options.originWarnings
        self.problems += list?.problems ?? []
        self.problems += self.options.conflicts(given: Set(winners.keys))
        self.bridges = BridgeList(file.bridges, uplink: self.options.uplink, sources: winners.mapValues(\.source))
        self.problems += self.bridges.problems
    }

    /// The source of each value that is not a default, by key.
    var sources: [String: SettingEntry.Source] { self.entries.mapValues(\.source) }

    var traits: SettingTraits { SettingCatalogue(self.options).traits }

    /// Whether a `listeners` list leaves clients nothing to connect to. `mqtt-port: off` declares that to be intended.
    var lacksListeners: Bool { self.options.enabledListeners.isEmpty && self.sources["mqtt-port"] == nil }

    /// All settings with their values and sources.
    var items: [SettingsRequest.Item] {
        let effectiveDefaults = self.options.effectiveDefaults
        return SettingCatalogue(self.options).settings.map { setting in
            SettingsRequest.Item(
                setting: setting.key,
                value: setting.text ?? effectiveDefaults[setting.key],
                from: self.entries[setting.key]?.source.description
            )
        } + self.listenerItems + self.bridges.rows
    }

    /// `items` as a table, with the values as a settings file has them.
    var table: String {
        let catalogue = SettingCatalogue(self.options)
        let rows: [[String]] = self.items.map { item in
            let value: String? = item.value.map { Self.written($0, of: catalogue[item.setting]) }
            return [item.setting, value ?? "-", item.from ?? "default"]
        }
        return TextTable.render([["setting", "value", "from"]] + rows)
    }

    private static func written(_ text: String, of setting: SettingCatalogue.Setting?) -> String {
        // Without quotes, a file refuses the placeholder of a secret.
        guard let setting, text != BridgeYAML.hidden else { return text.escaped }
        let isList: Bool = setting.values.count > 1 && !CommaLists.keys.contains(setting.key)
        return isList ? YAMLText.list(setting.values) : YAMLText.scalar(text)
    }
}
