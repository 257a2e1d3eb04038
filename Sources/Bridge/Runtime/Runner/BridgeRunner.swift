package import DunlinBridgeCore
import DunlinClient
package import LocalBroker
package import Logging
package import NIOCore
import NIOPosix
import Protocol

/// Runs one bridge on this node, reconnecting until it is stopped or another node takes its session. A runner cannot be
/// started again after it has ended.
package final class BridgeRunner: Sendable {
    private let context: RunnerShell.Context
    private let box: NIOLoopBoundBox<RunnerShell?>

    /// - Parameter onDisplaced: called on the bridge's event loop when a takeover has ended the runner.
    package init(
        plan: BridgePlan,
        broker: Broker,
        logger: Logger,
        counters: BridgeCounters,
        peers: @escaping @Sendable () async -> PeerActivity,
        onDisplaced: @escaping @Sendable () -> Void
    ) {
        self.context = RunnerShell.Context(
            plan: plan,
            broker: broker,
            eventLoop: broker.bridgeEventLoop(for: plan.configuration.name),
            reporter: RunnerReporter(plan.configuration, broker: broker, logger: logger),
            counters: counters,
            peers: peers,
            onDisplaced: onDisplaced
        )
        self.box = .makeEmptyBox(valueType: RunnerShell.self, eventLoop: self.context.eventLoop)
    }

    package var status: BridgeRunnerStatus { self.context.reporter.status }

    /// Returns when the local subscriptions are stored, or after ten seconds, in which case the runner keeps trying.
    package func start() async {
        // This fails only if the loop has shut down.
        try? await self.context.eventLoop.flatSubmit { self.shell().start() }.get()
        await self.context.reporter.waitUntilPublished()
    }

    /// Disconnects gracefully and sets the state topics to `0`. This takes up to three seconds if the remote broker is
    /// unresponsive.
    ///
    /// - Parameter hasSuccessor: another node is going to run the bridge, so the site is not reported as disconnected.
    package func stop(hasSuccessor: Bool = false) async {
        // This fails only if the loop has shut down.
        try? await self.context.eventLoop.flatSubmit { self.shell().stop(hasSuccessor: hasSuccessor) }.get()
        await self.context.reporter.waitUntilPublished()
    }

    /// Ends the current pause if it follows a network failure.
    package func retryNow() {
        self.context.eventLoop.execute { self.shell().retryNow() }
    }

    /// Ends the current pause if it follows a refusal, because the login or a certificate may have been corrected.
    func retryIfRefused() {
        self.context.eventLoop.execute { self.shell().retryIfRefused() }
    }

    /// Moves the dead letters to the end of the queue, in the background.
    package func retryDeadLetters() {
        self.context.eventLoop.execute { self.shell().retryDeadLetters() }
    }

    /// - Parameter payloads: versions of the health message, in decreasing size.
    func setHealth(_ payloads: [[UInt8]]) {
        guard self.context.plan.configuration.healthTopic != nil else { return }
        self.context.eventLoop.execute { self.shell().setHealth(payloads) }
    }

    /// Reports the result of a poll, on which the QoS of a running connection depends.
    package func onPeers(_ peers: PeerActivity) {
        guard self.context.plan.sendsExactlyOnce else { return }
        self.context.eventLoop.execute { self.shell().onPeers(peers) }
    }

    /// Whether this node reaches any of the bridge's addresses. Sends no MQTT, so a running bridge is not disturbed.
    package static func probe(_ plan: BridgePlan, counters: BridgeCounters, on eventLoop: any EventLoop) async -> Bool {
        for server in plan.servers where !Task.isCancelled {
            if await Self.probe(server, plan.configuration, counters, on: eventLoop) { return true }
        }
        return false
    }

    /// Logs in at the first address that accepts the bridge's credentials, and disconnects. The remote session is kept,
    /// but a running bridge with the same client identifier is displaced.
    ///
    /// - Returns: nil on success, and otherwise the problem of the address that responded best.
    package static func loginProblem(_ configuration: BridgeConfiguration) async throws -> String? {
        let plan: BridgePlan = try BridgePlan(configuration)
        let eventLoop: any EventLoop = MultiThreadedEventLoopGroup.singleton.any()
        var problem: String?
        for server in plan.servers {
            let result: EventLoopPromise<AttemptFailure?> = eventLoop.makePromise()
            eventLoop.execute {
                let connect: Connect = RemoteAttempt.login(at: server).connect(
                    plan.configuration,
                    forcesCleanStart: false
                )
                let handshake = RemoteHandshake(to: server, connect: connect, counters: BridgeCounters(), on: eventLoop)
                handshake.start(plan.configuration) { outcome in
                    if case .failed(let failure) = outcome { return result.succeed(failure) }
                    guard case .accepted(let remote, _) = outcome else { return result.succeed(nil) }
                    // DISCONNECT without properties can always be encoded.
                    try? remote.send(.disconnect(Disconnect()), version: connect.version)
                    remote.close(within: .seconds(1)) { result.succeed(nil) }
                }
                result.futureResult.assumeIsolated().whenComplete { _ in handshake.cancel() }
            }
            guard let failure: AttemptFailure = try await result.futureResult.get() else { return nil }
            if problem == nil || failure.isRefusal {
                problem =
                    "\(RemoteAttempt.login(at: server).displayAddress): \(failure.text(for: server, configuration))"
            }
        }
        return problem
    }

    /// Loads the password, certificates and key as a connection attempt would. Blocks while it reads them.
    package static func checkFiles(_ configuration: BridgeConfiguration) throws(BridgeConfigurationError) {
        _ = try BridgeCredentials(configuration, for: try BridgePlan(configuration).servers)
    }

    private static func probe(
        _ server: ServerAddress,
        _ configuration: BridgeConfiguration,
        _ counters: BridgeCounters,
        on eventLoop: any EventLoop
    ) async -> Bool {
        let result: EventLoopPromise<Bool> = eventLoop.makePromise()
        eventLoop.execute {
            let handshake = RemoteHandshake(to: server, connect: nil, counters: counters, on: eventLoop)
            handshake.start(configuration) { outcome in
                if case .reachable = outcome { result.succeed(true) } else { result.succeed(false) }
            }
            result.futureResult.assumeIsolated().whenComplete { _ in handshake.cancel() }
        }
        return await withTaskCancellationHandler {
            // The promise never fails.
            (try? await result.futureResult.get()) ?? false
        } onCancel: {
            result.succeed(false)
        }
    }

    /// Returns the runner's shell, and creates it on first use. Must be called on the event loop.
    private func shell() -> RunnerShell {
        let shell: RunnerShell = self.box.value ?? RunnerShell(self.context)
        self.box.value = shell
        return shell
    }
}
