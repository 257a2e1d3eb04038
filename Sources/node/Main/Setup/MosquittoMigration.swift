import ArgumentParser
import Dunlin
import DunlinAdminCommands
import Logging
import Support

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// `node init --from`: replaces this host's mosquitto. Nothing changes until a trial import has succeeded.
struct MosquittoMigration {
    private let translation: MosquittoTranslation
    private let layout: SiteLayout
    private let setup: SetupOptions
    private let options: MigrationOptions

    init(_ path: String, _ layout: SiteLayout, _ setup: SetupOptions, _ options: MigrationOptions) throws {
        try SiteLayout.requireTrusted(path)
        self.translation = try MosquittoTranslation(reading: path, isImported: true)
        self.layout = layout
        self.setup = setup
        self.options = options
    }

    private var controlsServices: Bool { self.layout.hasSystemd && !self.setup.noStart }
    /// The file with the fingerprint of the last database that was imported completely.
    private var receiptFile: String { "\(self.layout.dataDirectory)/imported-from-mosquitto" }

    private var rollbackAdvice: String {
        self.layout.hasSystemd
            ? "To go back:\n  systemctl disable --now dunlin && systemctl enable --now mosquitto"
            : "To go back, stop the node and start mosquitto."
    }

    func run(_ given: [String: [String]]) async throws {
        guard try self.layout.invocation().settings().options.cluster.join.isEmpty else {
            throw SetupError("this host belongs to a cluster; use \"\(ProgramName.current) import\" instead")
        }
        let converted = try ConvertedSettings(self.translation, given, self.layout, force: self.setup.force)
        try self.review(converted)
        let log: LogStream = try converted.trialSettings([]).options.output.beginLogging(format: .text)
        log.set(.text, .error)
        defer { log.finish() }
        report("\nChecking the data that mosquitto has saved so far:")
        try await self.readData(log, isFinal: false).run(isDryRun: true, converted.trialSettings)
        report("")
        guard !self.setup.dryRun else { return try converted.plan.apply(force: self.setup.force, isDryRun: true) }
        if self.controlsServices { try self.stopBrokers() }
        defer { report("\nmosquitto's settings and data are unchanged. \(self.rollbackAdvice)") }
        try await self.requireFreePorts(converted.trialSettings([]))
        try converted.plan.apply(force: self.setup.force, isDryRun: false)
        try await self.importData(converted.plan, log)
        let services = SiteServices(layout: self.layout, settings: try converted.plan.settings())
        if self.controlsServices { try services.startNode() } else { services.printStartCommands(hasKeepalived: false) }
    }

    private func review(_ converted: ConvertedSettings) throws {
        for note in self.translation.notes { report(note) }
        for (original, copy) in converted.copies.sorted(by: { $0.key < $1.key }) {
            report("The service cannot read \(original.escaped), so it gets a copy. Make later changes in \(copy).")
        }
        guard !self.setup.force else { return }
        try converted.plan.requireNoConflicts()
        guard !converted.keepsSettingsFile else {
            return report(
                "Keeping \(self.layout.settingsFile), which differs from a new conversion; --force replaces it."
            )
        }
        guard self.translation.closedCount + self.translation.disabledBridgeCount > 0 else { return }
        // Dunlin is disabled first, because once these files exist, a reboot could start the bridges before the import.
        if self.controlsServices, !self.setup.dryRun, Self.isMosquittoActive { try Self.disable("dunlin") }
        try converted.plan.apply(force: false, isDryRun: self.setup.dryRun)
        throw SetupError(
            """
            some listeners or bridges cannot be converted, so mosquitto was not stopped; \
            \(self.setup.dryRun ? "omit --dry-run, " : "")correct them in \(self.layout.settingsFile) and repeat this \
            command, or add --force to go without them
            """
        )
    }

    /// - Parameter isFinal: mosquitto has stopped, and must therefore have saved its database.
    private func readData(_ log: LogStream, isFinal: Bool) throws -> OfflineImport {
        var database: String? = self.translation.databaseFile
        if let path: String = database, access(path, F_OK) != 0, errno == ENOENT {
            // mosquitto does not create the folder. If that is missing, the path is probably one inside a container.
            let folder = "/" + path.split(separator: "/").dropLast().joined(separator: "/")
            guard !isFinal, path.hasPrefix("/"), access(folder, F_OK) == 0 else {
                throw SetupError(
                    """
                    \(path.escaped) does not exist; set persistence_location to its absolute folder on this host, or \
                    persistence to false
                    """
                )
            }
            report("\(path.escaped) does not exist yet. mosquitto saves it when it stops.")
            database = nil
        } else if database == nil, !isFinal {
            report("mosquitto runs without persistence, so its sessions and messages end when it stops.")
        }
        let bridges: [String] = self.translation.bridgeNames.map { "\($0)=\($1)" } + self.options.bridge
        return OfflineImport(
            data: try MosquittoData(databaseFile: database, usersFile: self.translation.usersFile),
            options: bridges.map { "--bridge=\($0)" }
                + (self.options.sessionUser.map { ["--session-user", $0] } ?? []),
            log: log
        )
    }

    /// Stops and disables mosquitto. Dunlin is disabled too, so that a reboot cannot start it before the import is
    /// complete.
    private func stopBrokers() throws(SetupError) {
        if !self.options.yes, Self.isMosquittoActive {
            guard isatty(STDIN_FILENO) == 1 else {
                throw SetupError("this command stops mosquitto; add --yes to confirm")
            }
            Output.write("Stop mosquitto and replace it with Dunlin? [y/N] ", to: STDERR_FILENO)
            guard ["y", "yes"].contains(readLine()?.lowercased()) else { throw SetupError("nothing was changed") }
        }
        try Self.disable("dunlin")
        try Self.disable("mosquitto")
    }

    private static var isMosquittoActive: Bool {
        ExternalCommand.succeeds(["systemctl", "is-active", "--quiet", "mosquitto"])
    }

    /// Stops and disables a unit, which need not exist. The later check of the ports shows whether the broker has
    /// stopped.
    private static func disable(_ unit: String) throws(SetupError) {
        guard !ExternalCommand.succeeds(["systemctl", "disable", "--quiet", "--now", unit]),
            ExternalCommand.succeeds(["systemctl", "is-enabled", "--quiet", unit])
        else { return }
        throw SetupError(
            "cannot disable \(unit), so a reboot would start it; run \"systemctl disable \(unit)\" and repeat this command"
        )
    }

    private func requireFreePorts(_ settings: Settings) async throws(SetupError) {
        do {
            try await ClusterNode.checkListeners(settings.options.configuration, skipping: [], sockets: [])
        } catch {
            throw SetupError(
                "\(error)\nStop mosquitto and any Dunlin node, wait until they have exited, and repeat this command."
            )
        }
    }

    private func importData(_ plan: FilePlan, _ log: LogStream) async throws {
        let step: OfflineImport = try self.readData(log, isFinal: true)
        let line: String = step.data.fingerprint + "\n"
        guard try SiteLayout.text(self.receiptFile) != line else {
            return report("\nThis database is already imported.")
        }
        try plan.makeDirectory(self.layout.dataDirectory, .nodeWrites)
        report("")
        let work: () async throws -> Void = {
            try await step.run(isDryRun: false, plan.settings(adding:))
            try AtomicFile.replace(self.receiptFile, with: line)
        }
        if let account: Account = self.layout.account { try await account.performAsync(work) } else { try await work() }
    }
}
