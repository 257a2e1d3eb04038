import Dunlin
import DunlinClientCommands
import DunlinControl
import Logging
import NIOPosix
import ServiceLifecycle
import Support
import UnixSignals

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// Reads a node's settings and files again, for SIGHUP and `node reload`.
actor NodeReloader {
    private let node: ClusterNode
    private let log: LogStream
    private let logger: Logger
    /// The path of the settings file. Without one, no settings are reloaded, because flags and variables cannot change.
    private let path: String?
    private let startupEntries: [String: SettingEntry]
    private var items: [SettingsRequest.Item]
    private var secrets: [String: String]
    private var bridges: [String]
    private var logFile: LogFile?
    private var latest: Task<ReloadRequest.Response, Never>?

    init(_ node: ClusterNode, _ settings: Settings, log: LogStream, logger: Logger) {
        self.node = node
        self.log = log
        self.logger = logger
        self.path = settings.options.config?.path
        self.startupEntries = settings.entries
        self.items = settings.items
        self.bridges = settings.bridges.configurations.map(\.name)
        self.secrets = SecretSettings.values(in: settings.options)
        self.logFile = settings.options.output.logFile.map { LogFile(path: $0.path) }
    }

    /// Runs after any reload that is in progress, and logs the result.
    func reload(cause: String) async -> ReloadRequest.Response {
        let task: Task<ReloadRequest.Response, Never> = Task { [previous = self.latest] in
            _ = await previous?.value
            return await self.run(cause: cause)
        }
        self.latest = task
        return await task.value
    }

    private func run(cause: String) async -> ReloadRequest.Response {
        var response = ReloadRequest.Response()
        do {
            try self.log.continueIn(self.logFile)
        } catch {
            self.report("\(error)", &response)
        }
        self.logger.notice("received \(cause); reloading settings, certificates, passwords, ACLs and keys")
        response.errors += await self.node.broker.reloadFiles()
        guard let path: String = self.path else { return response }
        var problems: [String] = []
        do {
            let name: String = self.node.name
            let settings: Settings? = try await NIOThreadPool.singleton.runIfActive { try Self.read(path, on: name) }
            problems = settings?.problems ?? ["\(path) is not a regular file and is read only once"]
            if let settings, problems.isEmpty { try await self.apply(settings, from: path, &response) }
        } catch {
            problems = ["\(error)"]
        }
        for problem in abridged(problems) {
            self.report("cannot reload settings; they are unchanged: \(problem)", &response)
        }
        return response
    }

    private func report(_ error: String, _ response: inout ReloadRequest.Response) {
        self.logger.error("\(error)")
        response.errors.append(error)
    }

    /// Reads and checks the settings, blocking the thread. Returns nil for a pipe or terminal, which could block for
    /// minutes.
    private static func read(_ path: String, on node: String) throws -> Settings? {
        var status: stat = stat()
        if stat(path, &status) == 0, status.st_mode & S_IFMT != S_IFREG { return nil }
        let settings: Settings = try Settings.ofThisProcess()
        guard settings.problems.isEmpty else { return settings }
        try settings.bridges.checkFiles(on: node)
        try settings.options.output.logFile.map { LogFile(path: $0.path) }?.check()
        return settings
    }

    private func apply(_ settings: Settings, from path: String, _ response: inout ReloadRequest.Response) async throws {
        let configuration = try settings.reloading(self.node.broker.currentConfiguration, startup: self.startupEntries)
        // Update the bridges first, because this can still reject the settings.
        try await self.node.updateBridges(settings.bridges.configurations)
        await self.node.broker.applyLimits(of: configuration)
        let change = SettingsChange(settings, current: self.items, currentSecrets: self.secrets)
        (self.items, self.secrets) = (change.items, change.secrets)
        (response.applied, response.restart) = (change.appliedKeys, change.ignoredKeys)
        let previous: [String] = exchange(&self.bridges, with: settings.bridges.configurations.map(\.name))
        let removed: [String] = previous.filter { !self.bridges.contains($0) }
        if !removed.isEmpty { response.removed = removed }
        self.node.show(change.items, comparing: settings.traits.sameOnAllNodes)
        let output: OutputOptions = settings.options.output
        self.logFile = output.logFile.map { LogFile(path: $0.path) }
        do {
            if change.appliedKeys.contains("log-file") { try self.log.continueIn(self.logFile) }
        } catch {
            self.report("\(error)", &response)
        }
        self.log.set(output.logFormat, output.logLevel.level)
        if !change.ignoredKeys.isEmpty {
            self.logger.warning("changed settings require a restart: \(change.ignoredKeys.joined(separator: ", "))")
        }
        self.logger.info(
            "reloaded settings from \(path)",
            metadata: change.appliedKeys.isEmpty ? nil : ["changed": "\(change.appliedKeys.joined(separator: ","))"]
        )
    }
}

/// Reloads at each SIGHUP.
struct HangupService: Service {
    let hangups: UnixSignalsSequence
    let reloader: NodeReloader

    func run() async throws {
        for await _ in self.hangups.cancelOnGracefulShutdown() { _ = await self.reloader.reload(cause: "SIGHUP") }
    }
}
