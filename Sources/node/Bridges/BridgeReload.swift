import Dunlin
import DunlinClientCommands
import DunlinControl
import Logging
import NIOPosix
import Support

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// Applies the bridges of an edited settings file to a running node.
struct BridgeReload: Sendable {
    /// The result of reading the settings again.
    struct Update: Sendable {
        let problems: [String]
        let bridges: BridgeList
        /// The settings in effect afterwards: new ones for bridges, and those from startup for everything else.
        let items: [SettingsQuestion.Item]
        /// Changed settings that require a restart.
        let ignoredKeys: [String]

        init(_ settings: Settings, initial: [SettingsQuestion.Item], initialSecrets: [String: String] = [:]) {
            self.problems = settings.problems
            self.bridges = settings.bridges
            let items: [SettingsQuestion.Item] = settings.items
            self.items = initial.filter { !Self.isReloadable($0) } + items.filter(Self.isReloadable)
            let old: [String: String] = Self.fixedValues(initial, secrets: initialSecrets)
            let new: [String: String] = Self.fixedValues(items, secrets: SecretSettings.values(in: settings.options))
            self.ignoredKeys = Set(old.keys).union(new.keys).filter { old[$0] != new[$0] }.sorted()
        }

        private static func isReloadable(_ item: SettingsQuestion.Item) -> Bool {
            item.setting.hasPrefix("\(BridgeSection.key).") || item.setting.hasPrefix(UplinkOptions.keyPrefix)
        }

        private static func fixedValues(_ items: [SettingsQuestion.Item], secrets: [String: String]) -> [String: String]
        {
            var values: [String: String] = [:]
            for item in items where !Self.isReloadable(item) {
                values[item.setting] = secrets[item.setting] ?? item.value
            }
            return values
        }
    }

    private let path: String
    private let initial: [SettingsQuestion.Item]
    private let initialSecrets: [String: String]
    private let showsSettings: Bool

    /// Returns nil without a settings file, as flags and variables cannot change.
    ///
    /// - Parameter showsSettings: whether the node serves its settings through the API.
    init?(_ settings: Settings, showsSettings: Bool) {
        guard let path: String = settings.options.config?.path else { return nil }
        self.path = path
        self.initial = settings.items
        self.initialSecrets = SecretSettings.values(in: settings.options)
        self.showsSettings = showsSettings
    }

    /// Logs any error, and leaves all bridges unchanged in that case.
    func apply(to node: ClusterNode, logger: Logger) async {
        do {
            let update: Update? = try await NIOThreadPool.singleton.runIfActive { try self.read(on: node.name) }
            guard let update else {
                return logger.notice("\(self.path) is not a regular file and is read only once; bridges are unchanged")
            }
            guard update.problems.isEmpty else { return Self.report(update.problems, logger) }
            try await node.updateBridges(update.bridges.configurations)
            if self.showsSettings { node.show(update.items) }
            if !update.ignoredKeys.isEmpty {
                logger.warning("changed settings require a restart: \(update.ignoredKeys.joined(separator: ", "))")
            }
            logger.info("reloaded bridges from \(self.path)")
        } catch {
            Self.report(["\(error)"], logger)
        }
    }

    /// Blocks. Returns nil for a pipe or terminal, which could block for minutes.
    private func read(on node: String) throws -> Update? {
        var status: stat = stat()
        if stat(self.path, &status) == 0, status.st_mode & S_IFMT != S_IFREG { return nil }
        let update: Update = Update(
            try Settings.ofThisProcess(),
            initial: self.initial,
            initialSecrets: self.initialSecrets
        )
        if update.problems.isEmpty { try update.bridges.checkFiles(on: node) }
        return update
    }

    private static func report(_ problems: [String], _ logger: Logger) {
        for problem in abridged(problems) { logger.error("cannot reload settings; bridges are unchanged: \(problem)") }
    }
}
