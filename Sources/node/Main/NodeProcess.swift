import Cluster
import Dunlin
import DunlinClientCommands
import DunlinConsole
import DunlinControl
import Gossip
import Logging
import ServiceLifecycle
import Support
import UnixSignals

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// Runs a node as a process, with its signals, its control socket and its `ready` line.
struct NodeProcess {
    let settings: Settings
    let configuration: ClusterNodeConfiguration
    let logger: Logger
    let stopping: StopSignals
    let defaultData: DefaultDataDirectory?
    private let log: LogStream
    var options: NodeOptions { self.settings.options }
    var logFile: LogFile? { self.options.output.logFile.map { LogFile(path: $0.path) } }

    init(_ settings: Settings, stopping: StopSignals, log: LogStream) {
        self.settings = settings
        var configuration: ClusterNodeConfiguration = settings.options.configuration
        configuration.bridges = settings.bridges.configurations
        self.configuration = configuration
        self.stopping = stopping
        self.defaultData = DefaultDataDirectory(settings.options.storage)
        self.log = log
        self.logger = self.configuration.logger
    }

    /// Runs until SIGTERM or SIGINT.
    ///
    /// - Throws: an error that says what to do, if the node cannot start.
    func run() async throws {
        do {
            try await self.startAndServe()
        } catch {
            throw await self.listingPortsInUse(after: error)
        }
    }

    private func startAndServe() async throws {
        // A client that closes its connection must not end the process.
        signal(SIGPIPE, SIG_IGN)
        let watchdog = ServiceWatchdog()
        if let file = self.logFile { try self.log.continueIn(file) }
        for warning in self.settings.warnings { self.logger.warning("\(warning)") }
        ClusterNode.prepareProcess(shards: self.options.limits.shards)
        if self.settings.lacksListeners { self.logger.warning("\(NodeError.noListeners.description)") }
        // A SIGHUP during startup is remembered, and causes a reload afterwards.
        let hangups = await UnixSignalsSequence(trapping: .sighup)
        // Start the console before loading any data, so that health checks get a response.
        let console = try await self.startConsole()
        let node: ClusterNode
        do {
            try self.settings.bridges.checkFiles(on: self.configuration.name)
            try self.defaultData?.create(logger: self.logger)
            node = try await ClusterNode.open(self.configurationWithHTTPAccess())
        } catch {
            await console?.stop()
            throw self.defaultData?.explained(error) ?? error
        }
        node.certificateFiles.set(
            certificate: nil,
            ca: self.options.access.service.authTlsCa.map { .file($0.path) },
            of: .authenticationService
        )
        node.onStopRequest { [stopping = self.stopping] in stopping.requestStop() }
        node.show(self.settings.items, comparing: self.settings.traits.sameOnAllNodes)
        if let console {
            node.keep(RecentEvents(lines: self.log.recent))
            console.attach(node)
        }
        self.stopping.onKnown()
        let reloader = NodeReloader(node, self.settings, log: self.log, logger: self.logger)
        let control: ControlServer?
        do {
            control = try await self.startControl(node, console, reloader)
        } catch {
            await console?.stop()
            await node.stop()
            throw error
        }
        do {
            try await self.serve(node, control, console, HangupService(hangups: hangups, reloader: reloader), watchdog)
        } catch {
            await console?.stop()
            throw error
        }
        await console?.stop()
        if node.strandedSessions > 0 { throw NodeError.sessionsLeft(node.strandedSessions) }
    }

    /// - Returns: nil if the console is off, or if its default port is in use. The broker can serve its clients without
    ///   it.
    private func startConsole() async throws -> Console? {
        guard let console = try self.makeConsole() else { return nil }
        do {
            try await console.start()
            return console
        } catch let error as ConsoleError {
            guard !self.options.needsConsole else { throw NodeError.noConsolePort(reason: error.description) }
            self.logger.warning(
                "\(error); the web console, API, health checks and metrics are disabled; set another port with --console-port"
            )
            return nil
        }
    }

    /// - Returns: nil if the console is off.
    /// - Throws: `NodeError` if the file of tokens cannot be used.
    func makeConsole() throws -> Console? {
        guard let configuration = self.options.consoleConfiguration else { return nil }
        let console = Console(configuration: configuration)
        do {
            try console.check()
        } catch {
            throw NodeError.noTokens(reason: "\(error)")
        }
        return console
    }

    /// Prints the line on standard output that scripts wait for.
    private func printReady(_ node: ClusterNode, _ console: Console?) {
        var addresses = node.addresses
        addresses["console"] = HostPortText.of(console?.address)
        // A listener in the settings file may have the same name as a disabled listener.
        var seen: Set<String> = []
        let names =
            self.options.listenerSettings.map(\.name).filter { seen.insert($0).inserted } + [
                "gossip", "link", "console",
            ]
        let fields = names.map { "\($0)=\(addresses[$0] ?? "off")" }.joined(separator: " ")
        Output.write("ready name=\(node.name) \(fields)\n", to: STDOUT_FILENO)
    }

    /// Prints a login link for somebody who is watching. A file or pipe never gets it, as it may be a log.
    private func printLoginLink(_ console: Console?) {
        guard isatty(STDOUT_FILENO) == 1, let link: String = console?.makeLink()?.address else { return }
        Output.write(
            "Web console: \(link)\nThis link logs in once; \"\(ProgramName.current) console\" prints another.\n",
            to: STDOUT_FILENO
        )
    }

    private func serve(
        _ node: ClusterNode,
        _ control: ControlServer?,
        _ console: Console?,
        _ hangups: HangupService,
        _ watchdog: ServiceWatchdog?
    ) async throws {
        var runOptions = ClusterNode.RunOptions()
        runOptions.onServing = {
            await self.defaultData?.logContents(of: node.broker, logger: self.logger)
            self.printReady(node, console)
            self.printLoginLink(console)
            ServiceNotification.sendReady(logger: self.logger)
            watchdog?.watch(node.eventLoops)
        }
        runOptions.drain = { body in
            let extending = Task { await ServiceNotification.extendTimeout { await node.isTransferringSessions() } }
            await self.stopping.drain(body)
            extending.cancel()
            await extending.value
        }
        runOptions.drainHint = "; send SIGTERM or press Ctrl-C again to skip the wait"
        runOptions.onClientsDisconnected = {
            watchdog?.watch([])
            await control?.stop()
        }
        runOptions.onDiskFault = { self.stopping.abort(restarting: $0.code != .storageFailing) }
        let member = Member(node: node, runOptions: runOptions)
        // At the debug level, the service group logs a dump of each service's internal state.
        var groupLogger: Logger = self.logger
        groupLogger.logLevel = .info
        let group = ServiceGroup(
            configuration: .init(
                services: [
                    .init(service: hangups),
                    .init(service: member, failureTerminationBehavior: .gracefullyShutdownGroup),
                ],
                logger: groupLogger
            )
        )
        self.stopping.onStop { Task { await group.triggerGracefulShutdown() } }
        try await group.run()
    }
}

/// Why the process fails, apart from the errors of the node itself.
enum NodeError: Error, CustomStringConvertible {
    case noControlSocket(reason: String)
    case noTokens(reason: String)
    case noBridgeFile(reason: String)
    case noHTTPAccess(reason: String)
    case noDefaultData(reason: String)
    case noListeners
    case sessionsLeft(Int)
    case noConsolePort(reason: String)
    /// Each entry is an address with its setting.
    case portsInUse([String])
    case noLogFile(path: String, reason: String)

    /// A sentence that says what to do.
    var description: String {
        switch self {
        case .noControlSocket(let reason): "cannot open the control socket: \(reason)"
        case .noTokens(let reason), .noBridgeFile(let reason), .noHTTPAccess(let reason): reason
        case .noDefaultData(let reason): "\(reason); \(DataLocation.choices)"
        case .sessionsLeft(let count): HandoverRequest.failure(sessions: count)
        case .noListeners:
            """
            no MQTT listener is enabled, so clients cannot connect; enable one under listeners (a converted file \
            explains in comments why each is disabled), or set mqtt-port to off if this is intended
            """
        case .noConsolePort(let reason): "\(reason); change console-port or console-bind"
        case .portsInUse(let entries):
            """
            \(entries.joined(separator: ", ")) \(entries.count == 1 ? "is" : "are") in use; stop the other node or \
            broker, or choose other ports (0 picks a free one); nodes on one host each need their own ports and \
            --name, or their own --bind address, such as 127.0.0.2
            """
        case .noLogFile(let path, let reason):
            "cannot open the log file \(path): \(reason); check that its directory exists and is writable by the node's user"
        }
    }
}

/// Runs the node as a service, with this process's hooks.
private struct Member: Service {
    let node: ClusterNode
    let runOptions: ClusterNode.RunOptions

    func run() async throws { try await self.node.run(self.runOptions) }
}
