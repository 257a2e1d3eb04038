import Logging
import NIOCore
import NIOPosix
import Protocol
public import ServiceLifecycle
import Synchronization

/// An MQTT client that maintains one session across connections and servers.
///
/// You can publish and subscribe from any task, whether or not the client is connected.
///
/// ```swift
/// let servers: [ServerAddress] = ["mqtts://gateway-1", "mqtts://gateway-2"]
/// let configuration = MQTTClientConfiguration(servers: servers, clientID: "press-4")
/// try await MQTTClient.withClient(configuration) { client in
///     try await client.publish(Message("plant/press-4", "on", qos: .atLeastOnce))
/// }
/// ```
public final class MQTTClient: Service, Sendable {
    let configuration: MQTTClientConfiguration
    let mailbox: Mailbox
    let eventLoop: any EventLoop
    let shell: NIOLoopBoundBox<ClientShell>
    private let unclaimedFeed: MessageFeed
    let stateFeed = StateFeed()
    let statisticsBox = StatisticsBox()
    private let hasRun = Atomic(false)
    let requests: OpenRequests
    /// The number that was last assigned to a subscription's reader, or to a caller that waits for UNSUBACK.
    let lastReader = Atomic(0)

    /// Creates a client. It does not connect until you call `run()`.
    public init(_ configuration: MQTTClientConfiguration) {
        self.configuration = configuration
        self.eventLoop = MultiThreadedEventLoopGroup.singleton.any()
        self.requests = OpenRequests(clientID: configuration.clientID)
        self.mailbox = Mailbox(configuration.queue, on: self.eventLoop)
        self.unclaimedFeed = MessageFeed(ReadingOptions(), self.mailbox)
        let shell = ClientShell(
            configuration,
            self.mailbox,
            self.statisticsBox,
            unclaimed: self.unclaimedFeed,
            on: self.eventLoop,
            onConnectedChange: { [stateFeed] in $0 ? stateFeed.set(.connected) : stateFeed.onDisconnected() }
        )
        self.shell = NIOLoopBoundBox.makeBoxSendingValue(shell, eventLoop: self.eventLoop)
        self.mailbox.setOnWake { [shell = self.shell] in shell.value.onWake() }
    }

    /// Runs a client for the duration of a closure, then disconnects gracefully.
    ///
    /// - Throws: The ``MQTTError`` that stopped the client, or otherwise any error that `body` throws.
    @discardableResult
    public static func withClient<Result: Sendable>(
        _ configuration: MQTTClientConfiguration,
        _ body: (MQTTClient) async throws -> Result
    ) async throws -> Result {
        let client = MQTTClient(configuration)
        async let running: Void = client.run()
        do {
            let result = try await body(client)
            client.stop()
            try await running
            return result
        } catch {
            client.stop()
            // If the client failed, its error is the cause of the body's error, so it takes precedence.
            try await running
            throw error
        }
    }

    /// Whether the client is currently connected.
    public var isConnected: Bool { self.stateFeed.state == .connected }

    /// Sends DISCONNECT and stops the client, which causes `run()` to return.
    ///
    /// - Parameter publishesWill: Whether to ask the server to publish the will anyway. MQTT 5 only.
    public func stop(publishesWill: Bool = false) {
        _ = self.mailbox.post(.call { $0.end(publishesWill: publishesWill) })
    }

    /// Messages that match no active subscription, such as those of a session resumed after a restart.
    public var unclaimed: MQTTMessages {
        self.unclaimedFeed.setRead()
        return MQTTMessages(feed: self.unclaimedFeed)
    }

    // MARK: Running

    /// Connects and keeps reconnecting until the client is stopped or the task is cancelled. Call it only once.
    ///
    /// - Throws: ``MQTTError`` if the configuration is invalid, a server's refusal is fatal, or ``Reconnect`` allows no
    ///   further attempt.
    public func run() async throws(MQTTError) {
        guard !self.hasRun.exchange(true, ordering: .relaxed) else {
            throw MQTTError(.ended, "a client can be run only once; create a new client")
        }
        let result = await withTaskCancellationOrGracefulShutdownHandler {
            await self.stayConnected()
        } onCancelOrGracefulShutdown: {
            self.stop()
        }
        switch result {
        case .success: self.stateFeed.set(.ended, cause: .ended)
        case .failure(let error): self.stateFeed.set(.ended, cause: error)
        }
        try? await self.eventLoop.flatSubmit { [shell] in shell.value.onEnded(result) }.get()
        try result.get()
    }

    private func stayConnected() async -> Result<Void, MQTTError> {
        do throws(MQTTError) {
            try self.configuration.validate()
            try await self.openQueue()
            // The tick sends pings and fails expired messages.
            let ticking = self.eventLoop.scheduleRepeatedTask(initialDelay: .seconds(1), delay: .seconds(1)) {
                [shell] _ in shell.value.onTick(.now())
            }
            defer { ticking.cancel() }
            try await self.runConnectLoop()
            return .success(())
        } catch {
            return .failure(error)
        }
    }

    /// Restores the queue of an earlier process, if the queue is on disk.
    private func openQueue() async throws(MQTTError) {
        guard let directory = self.configuration.queue.directory else { return }
        let clientID = self.configuration.clientID
        let opening = NIOThreadPool.singleton.runIfActive(eventLoop: self.eventLoop) {
            try QueueFiles.open(directory, clientID: clientID, clockOffset: WallClock.offset)
        }
        do {
            try await opening.map { [shell] files, contents in shell.value.beginStore(files, contents) }.get()
        } catch {
            throw error as? MQTTError ?? .ended
        }
    }

    private func runConnectLoop() async throws(MQTTError) {
        let connector = try Connector(self.configuration, on: self.eventLoop)
        var plan = ServerPlan(self.configuration.servers, self.configuration.reconnect)
        var generator = SystemRandomNumberGenerator()
        let preferred = self.configuration.version.first
        var version = preferred
        var isFirst = true
        while true {
            let (server, pause) = plan.next(using: &generator)
            if pause > 0 {
                self.stateFeed.set(.waiting)
                await self.sleep(pause)
                self.stateFeed.set(.connecting)
            }
            let ending = await connector.connect(to: server, version, isFirst: isFirst, self.shell)
            if ending.servedSeconds != nil { isFirst = false }
            if ending.isWanted { return }
            if ending.isVersionUnknown, self.configuration.version == .newest, version == .v5 {
                version = .v311
                plan.retry(server)
                continue
            }
            // Another server, or this one after a restart, may support the preferred version.
            version = preferred
            self.configuration.logger.info("\(server): \(ending.text)")
            if let reason = ending.reason, ending.reference == nil, self.configuration.reconnect.ends(after: reason) {
                throw MQTTError(.refused, "\(server): \(ending.text)", reason: reason)
            }
            let lost: Int? = try? await self.eventLoop.submit { [shell] in
                shell.value.session.inFlight.lostConnectionsOfOldest
            }.get()
            if let lost, lost >= self.configuration.connectionsPerMessageMax {
                let text: String = "closed \(lost) connections without acknowledging a message, which may be too large"
                throw MQTTError(.refused, "\(server) \(text); see the server's log, or use MQTT 5")
            }
            let givesUp: Bool =
                isFirst && self.configuration.reconnect.requiresInitialConnection && plan.isRoundComplete
            let cause = MQTTError(.notConnected, "\(server): \(ending.text)", reason: ending.reason)
            guard self.configuration.reconnect.isEnabled, !givesUp else { throw cause }
            self.stateFeed.set(.connecting, cause: cause)
            plan.onEnded(server, after: ending.servedSeconds, reference: ending.reference, members: ending.members)
        }
    }

    /// Returns early if the client is stopped.
    private func sleep(_ seconds: Double) async {
        let loop = self.eventLoop
        let waking = loop.flatSubmit { [shell] in
            let promise = loop.makePromise(of: Void.self)
            let timer = loop.scheduleTask(in: .nanoseconds(Int64(seconds * 1e9))) { promise.succeed() }
            shell.value.setInterrupt { promise.succeed() }
            return promise.futureResult.always { _ in timer.cancel() }
        }
        try? await waking.get()
    }
}
