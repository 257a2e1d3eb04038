import Logging
import NIOConcurrencyHelpers
public import NIOCore
import NIOPosix
import Support
import Synchronization

/// An MQTT broker that runs in your process, either standalone or as part of a `ClusterNode`.
///
/// ```swift
/// let broker = try await Broker.start(configuration: BrokerConfiguration())
/// // …
/// await broker.stop()
/// ```
public final class Broker: Sendable {
    let shared: BrokerShared
    let shards: [NIOLoopBound<Shard>]
    let group: any EventLoopGroup
    package let identity: BrokerIdentity
    let storage: (host: BrokerStorage, task: Task<Void, Never>)?
    private let shardIndices: [ObjectIdentifier: Int]
    private let listeners = NIOLockedValueBox<[BoundListener]>([])
    let periodicWork = PeriodicWork()
    let statusRecorder: StatusRecorder = StatusRecorder()
    private let isAccepting = Atomic(false)
    /// Tracks the progress of `stop`.
    private let ending = BrokerEnding()

    private struct BoundListener: Sendable {
        let context: ListenerContext
        /// One channel for each of the listener's addresses.
        let channels: [any Channel]

        var address: SocketAddress? { self.channels.first?.localAddress }
    }

    /// - Parameters:
    ///   - group: the event loops of the shards, in their order.
    ///   - executor: runs the storage writer's task; nil for the system's.
    init(
        shared: BrokerShared,
        shards: [NIOLoopBound<Shard>],
        group: any EventLoopGroup,
        storage: BrokerStorage?,
        identity: BrokerIdentity,
        executor: (any TaskExecutor)? = nil
    ) {
        self.shared = shared
        self.identity = identity
        shared.clientEvents.nodeName.withLock { $0 = identity.name }
        self.storage = storage.map { storage in
            (
                storage,
                Task(executorPreference: executor) { await storage.run(shared.mailboxes, on: shards[0].eventLoop) }
            )
        }
        if let storage, shared.configuration.showsStorage {
            shared.systemTopics.withLock { $0.append { storage.systemTopicValues.map { ($0.name, "\($0.value)") } } }
        }
        self.shards = shards
        self.group = group
        self.shardIndices = Dictionary(
            uniqueKeysWithValues: group.makeIterator().enumerated().map { (ObjectIdentifier($1), $0) }
        )
    }

    /// Creates a broker and opens its listeners.
    ///
    /// - Throws: ``BrokerError`` if an address, a configured file or the storage cannot be used.
    public static func start(configuration: BrokerConfiguration) async throws -> Broker {
        let broker = try await Self.make(configuration: configuration)
        do {
            try await broker.bindListeners()
            await broker.acceptClients()
        } catch {
            await broker.stop()
            throw error
        }
        return broker
    }

    /// Creates a broker that does not listen yet, so that more can be set up before clients connect.
    ///
    /// - Parameter loadsSessions: false if `loadSessions` follows, before there are peers.
    /// - Throws: `BrokerError` if a file or the storage cannot be used.
    package static func make(configuration: BrokerConfiguration, loadsSessions: Bool = true) async throws -> Broker {
        do {
            return try await Self.load(configuration, loadsSessions: loadsSessions)
        } catch {
            // Loading can find corruption that the time-limited integrity check of a large database missed.
            guard case .directory(let path) = configuration.storage, case BrokerError.cannotStore = error,
                SQLiteStorage.needsRepair(directory: path)
            else { throw error }
            return try await Self.load(configuration, loadsSessions: loadsSessions)
        }
    }

    private static func load(_ configuration: BrokerConfiguration, loadsSessions: Bool) async throws -> Broker {
        var configuration = configuration
        if configuration.maximumQueuedBytes > BrokerConfiguration.bytesMax {
            configuration.maximumQueuedBytes = BrokerConfiguration.bytesMax
        }
        try configuration.validateIngress()
        let access = try AccessControl(configuration)
        let start = ClockReading.now
        let storage = try await BrokerStorage.open(configuration, at: start)
        storage?.merge(access.restrictions)
        let count = configuration.shardCount
        let group = MultiThreadedEventLoopGroup(numberOfThreads: count)
        let loops = Array(group.makeIterator())
        let shared = BrokerShared(
            configuration: configuration,
            access: access,
            storage: storage?.writer,
            eventLoops: loops,
            clock: storage?.clock ?? MonotonicClock(startMilliseconds: start.wallMilliseconds, at: start.uptime)
        )
        let directoryKeys: [DirectoryKey]
        var shards: [NIOLoopBound<Shard>] = []
        do {
            try await storage?.loadRetained(into: shared)
            storage?.loadTemporaryBans(into: shared, now: start.uptime)
            directoryKeys = try await storage?.loadDirectory(into: access.directory.contents) ?? []
            access.watchFiles(shared.reloader) { [mailboxes = shared.mailboxes] in
                for mailbox in mailboxes { mailbox.post(.command { $0.reauthorizeClients() }) }
            }
            for (index, loop) in loops.enumerated() {
                shards.append(try await loop.submit { Self.makeShard(index, on: loop, shared) }.get())
            }
            if loadsSessions {
                try await storage?.loadSessions(into: shards, shared)
            } else {
                storage?.writer.hold()
            }
        } catch {
            await access.stop()
            await storage?.abandon()
            // If the shutdown fails, the only consequence is that idle threads remain.
            try? await group.shutdownGracefully()
            throw error
        }
        try await loops[0].submit {
            MemoryWatch(shared: shared, eventLoop: loops[0], residentBytes: ProcessMemory.residentBytes)?.sample()
        }.get()
        let broker = Broker(
            shared: shared,
            shards: shards,
            group: group,
            storage: storage,
            identity: storage?.identity ?? BrokerIdentity(configuration, nowMilliseconds: start.wallMilliseconds)
        )
        if !directoryKeys.isEmpty { await broker.directoryDidChange(directoryKeys) }
        access.warnAboutMissingSettings()
        broker.periodicWork.add(
            .blocking(on: broker.linkLoop, every: Self.reloadInterval) { _ = shared.reloader.check(always: false) }
        )
        return broker
    }

    /// Creates a shard. Must be called on `loop`. The first shard also does the broker-wide housekeeping.
    static func makeShard(_ index: Int, on loop: any EventLoop, _ shared: BrokerShared) -> NIOLoopBound<Shard> {
        let shard = NIOLoopBound(Shard(index: index, eventLoop: loop, shared: shared), eventLoop: loop)
        guard index == 0 else { return shard }
        shard.value.awaitSecond()
        shared.routes.limitSteps(changesMax: 1000) { [turns = shard.value.jobScheduler] in
            turns.schedule(for: shared.routes) { shared.routes.poll() }
        }
        return shard
    }

    /// Opens the configured listeners. Connections wait until `acceptClients`.
    ///
    /// - Throws: `BrokerError` if an address cannot be listened on or a certificate cannot be used.
    package func bindListeners() async throws {
        for listener in self.shared.configuration.listeners {
            let context = try await self.makeContext(listener)
            let channels: [any Channel] = try await self.bind(context)
            self.listeners.withLockedValue { $0.append(BoundListener(context: context, channels: channels)) }
        }
    }

    private func bind(_ context: ListenerContext) async throws -> [any Channel] {
        let listener = context.configuration
        if let path = listener.socketPath { return [try await ListenerSocket.bind(self.bootstrap(context), to: path)] }
        return try await ListenerAddresses.open(listener, port: listener.port) {
            // Accepted connections inherit these options. Setting them on each connection would take a tenth of the
            // time that accepting a connection costs.
            self.bootstrap(context)
                .serverChannelOption(.tcpOption(.tcp_nodelay), value: 1)
                .serverChannelOption(.tcpOption(DirectSocket.unsentLimit), value: DirectSocket.unsentBytesMax)
        }
    }

    /// Reads the listener's certificates, now and whenever they change.
    private func makeContext(_ listener: BrokerConfiguration.Listener) async throws -> ListenerContext {
        let configuration = self.shared.configuration
        let wallClock: @Sendable () -> UInt64 = { BrokerShared.wallClock() }
        let context = try await Self.readContext(listener, configuration, nowSeconds: Int(wallClock() / 1000))
        guard let tls = context.tls else { return context }
        self.shared.reloader.add("certificate of listener \(listener.name)", files: tls.files) {
            [mailboxes = self.shared.mailboxes] in
            try tls.reload()
            if tls.options.revocationFile != nil {
                for mailbox in mailboxes { mailbox.post(.command { $0.reauthorizeClients() }) }
            }
            tls.logWarnings(nowSeconds: Int(wallClock() / 1000), logger: configuration.logger)
        }
        return context
    }

    private static func readContext(
        _ listener: BrokerConfiguration.Listener,
        _ configuration: BrokerConfiguration,
        nowSeconds: Int
    ) async throws -> ListenerContext {
        try listener.validate()
        do {
            return try await NIOThreadPool.singleton.runIfActive {
                let context = try ListenerContext(listener, of: configuration)
                context.tls?.logWarnings(nowSeconds: nowSeconds, logger: configuration.logger)
                return context
            }
        } catch let error as TLSFileError {
            throw BrokerError.cannotSecure(listener: listener.name, reason: error.description)
        }
    }

    /// Checks the files and the data directory of a configuration, as a start would. If a running broker is using the
    /// directory, that is logged but is not an error. `ListenerAddresses` checks the addresses.
    ///
    /// - Throws: `BrokerError` for the first thing that cannot be used.
    package static func check(_ configuration: BrokerConfiguration) async throws {
        await (try AccessControl(configuration)).stop()
        try BrokerStorage.check(configuration)
        for listener in configuration.listeners {
            _ = try await Self.readContext(listener, configuration, nowSeconds: Int(BrokerShared.wallClock() / 1000))
        }
    }

    /// Starts accepting clients. Must be called once. Also publishes the wills that an earlier process left, which wait
    /// until now so that peers receive them too.
    package func acceptClients() async {
        // This fails only if the broker has been stopped.
        try? await self.publishStatus()
        if let shard = self.shards.first {
            await self.onLoop(shard) { shard in
                shard.publishOrphanedWills()
                shard.delivery.releaseWithheldShares()
            }
        }
        for channel in self.listeners.withLockedValue({ $0 }).flatMap({ $0.channels }) {
            // This fails only if the channel is closed already.
            try? await channel.setOption(.autoRead, value: true).get()
        }
        self.isAccepting.store(true, ordering: .relaxed)
    }

    /// Whether clients can connect. Safe on any thread.
    package var acceptsClients: Bool {
        self.isAccepting.load(ordering: .relaxed) && self.shared.isAcceptingClients.load(ordering: .relaxed)
    }

    /// The listeners' addresses in configuration order, with port 0 replaced by the assigned port.
    ///
    /// A listener with several addresses is represented by its first.
    public var addresses: [SocketAddress] {
        self.listeners.withLockedValue { $0.compactMap(\.address) }
    }

    /// The address of the first listener with this name; nil if there is none.
    public func address(ofListener name: String) -> SocketAddress? {
        self.listeners.withLockedValue { $0.first { $0.context.configuration.name == name }?.address }
    }

    /// When each listener's certificate expires, by the listener's name, in seconds since the Unix epoch.
    package var certificateExpirySeconds: [String: Int] {
        self.listeners.withLockedValue { listeners in
            listeners.reduce(into: [:]) { $0[$1.context.configuration.name] = $1.context.tls?.expirySeconds }
        }
    }

    private func bootstrap(_ listener: ListenerContext) -> ServerBootstrap {
        let shards = self.shards
        let shardIndices = self.shardIndices
        let logger = self.shared.configuration.logger
        @Sendable func shard(of channel: any Channel) -> Shard {
            guard let index: Int = shardIndices[ObjectIdentifier(channel.eventLoop)] else {
                preconditionFailure("the channel's event loop has no shard")
            }
            return shards[index].value
        }
        return ServerBootstrap(group: self.group)
            .serverChannelOption(.backlog, value: Int32(clamping: listener.configuration.backlog))
            .serverChannelOption(.socketOption(.so_reuseaddr), value: 1)
            .serverChannelOption(.autoRead, value: false)
            .serverChannelInitializer { [group = self.group, shared = self.shared] channel in
                channel.eventLoop.makeCompletedFuture {
                    try AcceptPause.add(to: channel, leaving: .clients, logger: logger)
                    let pipeline: ChannelPipeline.SynchronousOperations = channel.pipeline.syncOperations
                    try pipeline.addHandler(
                        ConnectPacer(shard: shard(of: channel)) { listener.connectRate.withLock { $0 } }
                    )
                    if let balancer = ShardBalancer(group: group, shared: shared) { try pipeline.addHandler(balancer) }
                }
            }
            .childChannelInitializer { channel in
                channel.eventLoop.makeCompletedFuture {
                    try listener.addHandlers(to: channel, shard: shard(of: channel))
                }
            }
    }

    // MARK: Files

    private static let reloadInterval: TimeAmount = .seconds(5)

    /// Reloads all configured files, whether or not they have changed, without closing connections.
    ///
    /// If a file is invalid, the broker logs the error and keeps its previous contents.
    public func reload() async {
        _ = await self.reloadFiles()
    }

    /// Reloads all configured files like `reload()`, and returns the errors that it has logged.
    package func reloadFiles() async -> [String] {
        // This fails only if the thread pool is shut down, and then the process is ending.
        (try? await NIOThreadPool.singleton.runIfActive { [shared] in shared.reloader.check(always: true) }) ?? []
    }

    var listenerContexts: [ListenerContext] { self.listeners.withLockedValue { $0.map(\.context) } }

    /// Adds further files to be reloaded when they change and in `reload()`.
    ///
    /// - Parameters:
    ///   - name: what they contain, for the log.
    ///   - reload: applies the new content completely, or throws and changes nothing. Called on a thread that may
    ///     block.
    package func watchFiles(_ name: String, _ files: [String], reload: @escaping @Sendable () throws -> Void) {
        self.shared.reloader.add(name, files: files, reload: reload)
    }

    // MARK: Stopping

    /// Closes the listeners and every client, MQTT 5 clients with 0x8B; their wills are published. [MQTT-3.14.4-2]
    package func closeClients() async {
        // The loops may be gone if the broker has been stopped.
        if self.ending.hasBegun { return await self.ending.wait() }
        await self.closeAllClients()
    }

    private func closeAllClients() async {
        await self.closeListeners()
        for shard in self.shards {
            await self.onLoop(shard) { $0.closeClients() }
        }
        guard self.shared.configuration.publishesClientEvents, let first = self.shards.first else { return }
        // The disconnect events must be published before the links and the storage close.
        await self.onLoop(first) { shard in
            shard.shared.clientEvents.reportMissed(shard.shared)
            shard.delivery.publishLocal()
            shard.delivery.deliverFanOuts(until: .distantFuture)
            shard.journal.submit()
        }
    }

    func closeListeners() async {
        self.isAccepting.store(false, ordering: .relaxed)
        let listeners = self.listeners.withLockedValue { listeners in
            defer { listeners = [] }
            return listeners
        }
        for listener in listeners { await ListenerAddresses.closeAll(listener.channels) }
    }

    /// Closes all listeners and connections, and shuts down the event loops.
    ///
    /// You can call this method more than once. Every call returns when the broker has stopped.
    public func stop() async {
        guard self.ending.begin() else { return await self.ending.wait() }
        // This runs in the caller's task, because simulated clusters have their own executors.
        await self.shutDown()
        self.ending.finish()
    }

    private func shutDown() async {
        await self.closeAllClients()
        await self.periodicWork.stop()
        await self.shared.access.stop()
        if let storage = self.storage {
            // After two rounds, each shard has received what the others posted and has submitted it to storage.
            for _ in 0..<2 {
                for shard in self.shards { await self.onLoop(shard) { $0.journal.submit() } }
            }
            storage.host.close()
            await storage.task.value
        }
        for shard in self.shards { await self.onLoop(shard) { $0.events.submit() } }
        self.shared.events.finish()
        self.shared.requests.close()
        do {
            try await self.group.shutdownGracefully()
        } catch {
            self.shared.configuration.logger.error("cannot shut down the event loops: \(plainDescription(of: error))")
        }
    }

    private func onLoop(_ shard: NIOLoopBound<Shard>, _ body: @escaping @Sendable (Shard) -> Void) async {
        // This fails only if the loop is shut down, and then there is nothing left to do on it.
        try? await shard.eventLoop.submit { body(shard.value) }.get()
    }

    // MARK: Counts

    /// The counters of all shards together.
    package func statistics() async -> ShardStatistics {
        var sum = ShardStatistics()
        for shard in self.shards {
            // This fails only if the loop is shut down, and then there is nothing to add.
            if let part = try? await shard.eventLoop.submit({ shard.value.statistics }).get() { sum += part }
        }
        sum.memoryAlarms = self.shared.memoryAlarms.load(ordering: .relaxed)
        return sum
    }
}

/// An error that prevents a broker from starting.
public enum BrokerError: Error, CustomStringConvertible {
    /// A listener cannot bind its address.
    case cannotListen(host: String, port: Int, reason: String)
    /// A configured file is unreadable or invalid.
    case cannotUse(what: String, reason: String)
    /// The storage cannot be read or written.
    case cannotStore(reason: String)
    /// A listener's certificate, private key or CA file cannot be used.
    case cannotSecure(listener: String, reason: String)

    /// A description of the problem.
    public var description: String {
        switch self {
        case .cannotListen(let host, let port, let reason):
            "cannot listen for MQTT clients on \(host):\(port): \(reason)"
        case .cannotUse(let what, let reason): "cannot use the \(what): \(reason)"
        case .cannotStore(let reason): reason
        case .cannotSecure(let listener, let reason):
            "cannot set up TLS for listener \(listener): \(reason)"
        }
    }
}
