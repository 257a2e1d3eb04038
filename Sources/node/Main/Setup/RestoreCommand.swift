import ArgumentParser
import Dunlin
import DunlinAdminCommands
import DunlinClientCommands
import Support

/// `node restore`: installs the data and settings of a backup, and starts the services.
struct RestoreCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "restore",
        abstract: "Restore this host's data and settings from a backup.",
        discussion: """
            The host must have the address that the backup's host had. Its present data is moved to a folder in the \
            data directory, which needs --force unless there is none.
            """
    )

    @Argument(help: "The directory that \"backup\" has created.")
    var backup: String

    @OptionGroup var setup: SetupOptions

    func run() throws {
        if let key = try SetupOptions.givenSettings().first?.key {
            throw ValidationError("--\(key) comes from the backup; change it afterwards with \"init\"")
        }
        let layout = try SiteLayout(directory: self.setup.directory?.path)
        let source = SiteLayout.absolute(self.backup)
        let summary = DataSummary(of: source)
        guard let node = summary.node else {
            let place = PathAccess.isUntrusted(source) ? ", in a place that only root can write to" : ""
            throw SetupError(
                "\(source.escaped) is not a readable backup; give the directory that \"backup\" has created\(place)"
            )
        }
        guard source != layout.dataDirectory else { throw SetupError("that is the data directory, not a backup") }
        let invitation = try Invitation.stored(inBackup: source, summary)
        let host = try invitation.map { try JoiningHost($0, layout, given: [:]) }
        guard host?.isRestoring != false else {
            throw SetupError(
                "this is the backup of \(node.escaped); restore it on the host with the address \(invitation?.address ?? "")"
            )
        }
        let plan = try host?.plan().files ?? FilePlan(layout)
        let settings = try host == nil ? layout.invocation().settings() : plan.settings()
        try self.requireConsent(plan, hasSettings: try host != nil || ExistingSettings(settings, layout) != nil)
        layout.warnOfMedium()
        guard !self.setup.dryRun else { return try plan.apply(force: true, isDryRun: true) }
        let services = SiteServices(layout: layout, settings: settings)
        try self.replaceData(with: source, plan, services, hasKey: host != nil)
        report("Restored the data of \(node.escaped) from \(source.escaped).")
        try services.start(hasKeepalived: host?.keepalived != nil, onlyPrinting: self.setup.noStart)
    }

    private func requireConsent(_ plan: FilePlan, hasSettings: Bool) throws(SetupError) {
        guard !self.setup.force else { return }
        try plan.requireNoConflicts()
        guard DataSummary(of: plan.layout.dataDirectory).isEmpty else {
            throw SetupError("\(plan.layout.dataDirectory) has data; nothing was changed. Add --force to set it aside.")
        }
        guard hasSettings else {
            throw SetupError(
                """
                neither the backup nor this host has settings, so anonymous clients might read the restored messages; \
                configure the host first, or add --force
                """
            )
        }
    }

    /// Installs the backup. The settings are written before the data, so that no node can serve the data without them.
    private func replaceData(with source: String, _ plan: FilePlan, _ services: SiteServices, hasKey: Bool) throws {
        let layout = plan.layout
        var keeping: Set<String> = []
        if try hasKey || SiteLayout.text(layout.clusterKeyFile) != nil { keeping.insert(SiteLayout.clusterKeyName) }
        let data = DataReplacement(in: layout.dataDirectory, keeping: keeping)
        try plan.makeDirectory(layout.dataDirectory, .nodeWrites)
        try data.prepare(from: source)
        try services.setDataAside(data, "The previous data", stopsNode: true)
        try plan.apply(force: true, isDryRun: false)
        try data.install()
    }
}
