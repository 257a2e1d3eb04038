import Logging
import NIOCore
import NIOPosix
import Protocol
public import ServiceLifecycle
import Synchronization

/// One MQTT session, kept up across connections and servers. Messages can be published and read from any task, connected or not.
///
/// ```swift
/// let configuration = MQTTClientConfiguration(servers: ["mqtts://gateway-1", "mqtts://gateway-2"], clientID: "press-4")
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
    /// The number of the last subscription's reader.
    let lastReader = Atomic(0)

    /// A client that does nothing before `run`.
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
            onConnectedChange: { [stateFeed] in stateFeed.set($0 ? .connected : .connecting) }
        )
        self.shell = NIOLoopBoundBox.makeBoxSendingValue(shell, eventLoop: self.eventLoop)
        self.mailbox.setOnWake { [shell = self.shell] in shell.value.onWake() }
    }

    /// Runs a client beside the body, and says goodbye when the body is done.
    @discardableResult
    public static func withClient<Result: Sendable>(
        _ configuration: MQTTClientConfiguration,
        _ body: (MQTTClient) async throws -> Result
    ) async throws -> Result {
        let client = MQTTClient(configuration)
        async let running: Void = client.run()
        do {
            let result = try await body(client)
            client.end()
            try await running
            return result
        } catch {
            client.end()
            // What ended the client is the cause of what the body has met.
            try await running
            throw error
        }
    }

    /// Whether there is a connection now.
    public var isConnected: Bool { self.stateFeed.state == .connected }

    /// Says goodbye to the server. `run` returns then.
    ///
    /// - Parameter publishesWill: whether the server is to publish the will all the same. (MQTT 5)
    public func end(publishesWill: Bool = false) {
        _ = self.mailbox.post(.call { $0.end(publishesWill: publishesWill) })
    }

    /// What the session brings and nobody here has subscribed to, as after a restart.
    public var unclaimed: MQTTMessages {
        self.unclaimedFeed.setRead()
        return MQTTMessages(feed: self.unclaimedFeed)
    }

    // MARK: Running

    /// Connects, and connects again, until the client is told to end or its task is cancelled.
    ///
    /// - Throws: what no further attempt can change.
    public func run() async throws(MQTTError) {
        guard !self.hasRun.exchange(true, ordering: .relaxed) else {
            throw MQTTError(.ended, "a client can be run only once; create a new client")
        }
        let result = await withTaskCancellationOrGracefulShutdownHandler {
            await self.stayConnected()
        } onCancelOrGracefulShutdown: {
            self.end()
        }
        self.stateFeed.set(.ended)
        try? await self.eventLoop.flatSubmit { [shell] in shell.value.onEnded(result) }.get()
        try result.get()
    }

    private func stayConnected() async -> Result<Void, MQTTError> {
        do throws(MQTTError) {
            try self.configuration.validate()
            try await self.openQueue()
            // Keeps connections alive, and ends the waiting of what has expired.
            let ticking = self.eventLoop.scheduleRepeatedTask(initialDelay: .seconds(1), delay: .seconds(1)) {
                [shell] _ in shell.value.onTick(.now())
            }
            defer { ticking.cancel() }
            try await self.connectAgainAndAgain()
            return .success(())
        } catch {
            return .failure(error)
        }
    }

    /// Goes on where an earlier process has ended, if the queue is on disk.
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

    private func connectAgainAndAgain() async throws(MQTTError) {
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
                plan.tryAgain(server)
                continue
            }
            // Another server may know it, or this one after a restart.
            version = preferred
            self.configuration.logger.info("\(server): \(ending.text)")
            if let reason = ending.reason, ending.reference == nil, self.configuration.reconnect.ends(after: reason) {
                throw MQTTError(.refused, "\(server): \(ending.text)", reason: reason)
            }
            let givesUp: Bool = isFirst && self.configuration.reconnect.endsWithoutFirst && plan.isRoundComplete
            guard self.configuration.reconnect.isOn, !givesUp else {
                throw MQTTError(.notConnected, "\(server): \(ending.text)", reason: ending.reason)
            }
            plan.onEnded(server, after: ending.servedSeconds, reference: ending.reference, members: ending.members)
        }
    }

    /// Returns earlier if the client is to end.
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
