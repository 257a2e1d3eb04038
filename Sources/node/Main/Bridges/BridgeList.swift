import Dunlin
import DunlinBridge
import DunlinControl

/// The validated bridges of a node, from the settings file and the `uplink-*` settings.
struct BridgeList: Sendable {
    private var definitions: [BridgeDefinition] = []
    private(set) var problems: [String] = []

    var configurations: [BridgeConfiguration] { self.definitions.map(\.configuration) }
    var rows: [SettingsRequest.Item] { self.definitions.flatMap(\.rows) }

    init() {}

    /// - Parameter sources: the sources of the node's settings, by key.
    init(_ listed: [BridgeDefinition], uplink: UplinkOptions, sources: [String: SettingEntry.Source]) {
        self.definitions = listed
        self.add(uplink, sources)
        self.validate()
    }

    /// Settings that are valid but may not have the intended effect.
    var warnings: [String] {
        // The errors of invalid bridges are in `problems`.
        self.configurations.flatMap { (bridge: BridgeConfiguration) -> [String] in
            ((try? BridgePlan(bridge))?.warnings ?? []).map { "bridge \(bridge.name): \($0)" }
        }
    }

    /// Checks the certificate and password files. This blocks.
    ///
    /// - Parameter node: the name of this node, if known. The node need not have the files of bridges that it cannot
    ///   run.
    func checkFiles(on node: String?) throws(NodeError) {
        for definition in self.definitions where definition.configuration.mayRun(on: node ?? "") {
            do {
                try BridgeRunner.checkFiles(definition.configuration)
            } catch {
                throw NodeError.noBridgeFile(reason: definition.describe(error))
            }
        }
    }

    private mutating func add(_ uplink: UplinkOptions, _ sources: [String: SettingEntry.Source]) {
        var definition: BridgeDefinition = BridgeDefinition(configuration: uplink.configuration)
        for (key, source) in sources where key.hasPrefix(UplinkOptions.keyPrefix) {
            definition.keySources[String(key.dropFirst(UplinkOptions.keyPrefix.count))] = source
        }
        guard let key: String = definition.keySources.keys.min() else { return }
        let place: String = definition.place(of: key, index: nil)
        let namesake: BridgeDefinition? = self.definitions.first { $0.configuration.name == UplinkOptions.bridgeName }
        if let source: SettingEntry.Source = namesake?.source {
            self.problems.append(
                "\(place): the bridge named uplink is already defined in \(source); move the uplink settings there"
            )
            return
        }
        for setting in uplink.missing { self.problems.append("\(place) also needs \(setting)") }
        definition.isIncomplete = !uplink.missing.isEmpty
        self.definitions.append(definition)
    }

    private mutating func validate() {
        var valid: [BridgeDefinition] = []
        for definition in self.definitions where !definition.isIncomplete {
            do {
                try definition.configuration.validate()
                valid.append(definition)
            } catch {
                self.problems.append(definition.describe(error))
            }
        }
        do {
            try BridgeConfiguration.validate(valid.map(\.configuration))
        } catch {
            let definition: BridgeDefinition? = valid.last { $0.configuration.name == error.bridge }
            self.problems.append(definition?.describe(error) ?? error.description)
        }
    }
}
