package import DunlinBridgeCore
package import LocalBroker
package import Logging
import NIOCore
import Protocol
import Support

/// Starts and stops this node's bridges as their settings and `BridgePlacement` require.
///
/// No message passes through this service. It runs no task if there are no bridges, and no timer if there are no peers.
package actor BridgeService {
    private enum Phase {
        case created
        case running
        /// The node is stopping and runs no more bridges.
        case released
    }

    /// How long a start or reload waits until every bridge has subscribed at some node.
    private static let startTimeout: TimeAmount = .seconds(15)
    private static let handoverTimeout: TimeAmount = .seconds(2)
    private static let settlingInterval: Duration = .milliseconds(20)

    private let node: String
    private let broker: Broker
    private let cluster: (any BridgeCluster)?
    private let logger: Logger
    private var phase: Phase = .created
    private var bridges: [String: ManagedBridge]
    private var peers: PlacementPeers = PlacementPeers()
    private var lastRunnerNumber: Int = 0
    private var health: [[UInt8]] = []
    /// The latest reload, which the next reload must wait for.
    private var lastReload: Task<Void, Never>?
    private var isReloading: Bool = false

    private var membershipObserver: Task<Void, Never>?
    private var pollTimer: Task<Void, any Error>?
    private var polling: Task<Void, Never>?
    private var needsPoll: Bool = false
    /// When the latest completed poll began.
    private var polledAt: NIODeadline = .distantPast

    /// - Parameters:
    ///   - broker: must already have the session policies for `plans`.
    ///   - cluster: nil if clustering is disabled.
    package init(plans: [BridgePlan], broker: Broker, cluster: (any BridgeCluster)?, logger: Logger) {
        let node: String = broker.identity.name
        var bridges: [String: ManagedBridge] = [:]
        for plan in plans { bridges[plan.configuration.name] = ManagedBridge(plan: plan, node: node) }
        self.node = node
        self.broker = broker
        self.cluster = cluster
        self.logger = logger
        self.bridges = bridges
        broker.compressionOffers.accept(.zstd)
    }

    // MARK: Starting and stopping

    /// Returns when every bridge has subscribed at some node, or after a timeout. It does not wait for remote brokers.
    package func start(unless isAbandoned: @Sendable () -> Bool = { false }) async {
        guard self.phase == .created else { return }
        self.phase = .running
        for bridge in self.bridges.values { self.logWarnings(of: bridge.plan) }
        await self.logOrphans()
        await self.settle(within: Self.startTimeout) { isAbandoned() || self.phase != .running }
    }

    /// Stops all bridges for good, so that other nodes take them over. Their sessions continue to queue messages.
    package func release() async {
        self.phase = .released
        self.membershipObserver.take()?.cancel()
        self.pollTimer.take()?.cancel()
        // Poll again, because the latest poll may be too old to show that a peer is stopping as well.
        if self.bridges.values.contains(where: \.mayHaveHealthWill) { await self.refreshPeers() }
        await self.stop(Array(self.bridges.values))
        // Wait for the reload and the poll, because nothing may use the event loops after the node has stopped.
        await self.lastReload?.value
        self.needsPoll = false
        await self.polling?.value
    }

    /// Waits briefly until other nodes have claimed the released sessions, which would otherwise migrate twice.
    package func awaitHandoff() async {
        await self.settle(within: Self.handoverTimeout) { false }
    }

    /// Replaces the settings. Bridges whose settings are unchanged stay connected, and all queues are kept.
    package func update(plans: [BridgePlan], policies: [String: BridgeSessionPolicy]) async {
        let previous: Task<Void, Never>? = self.lastReload
        let reload: Task<Void, Never> = Task {
            await previous?.value
            await self.reload(plans: plans, policies: policies)
        }
        self.lastReload = reload
        await reload.value
        for bridge in self.bridges.values { bridge.runner?.retryIfRefused() }
        await self.settle(within: Self.startTimeout) { self.phase != .running }
    }

    private func reload(plans: [BridgePlan], policies: [String: BridgeSessionPolicy]) async {
        let wanted: Set<BridgeConfiguration> = Set(plans.map(\.configuration))
        let current: Set<BridgeConfiguration> = Set(self.bridges.values.map(\.plan.configuration))
        guard self.phase != .released, wanted != current else { return }
        let outdated: [ManagedBridge] = self.bridges.values.filter { !wanted.contains($0.plan.configuration) }
        self.isReloading = true
        for bridge in outdated { bridge.isRestarting = bridge.runner != nil && bridge.stopping == nil }
        await self.stop(outdated)
        await self.broker.setBridgePolicies(policies)
        self.isReloading = false

        for bridge in outdated where !wanted.contains(where: { $0.name == bridge.name }) {
            self.bridges[bridge.name] = nil
            self.log(.notice, "bridge removed; its queue is kept until its session is ended", bridge.name)
        }
        for plan in plans where !current.contains(plan.configuration) { self.apply(plan) }
        if self.bridges.isEmpty {
            self.membershipObserver.take()?.cancel()
            self.peers = PlacementPeers()
        }
        self.requestPoll()
    }

    private func apply(_ plan: BridgePlan) {
        let name: String = plan.configuration.name
        self.log(.notice, self.bridges[name] == nil ? "bridge added" : "bridge settings changed", name)
        self.logWarnings(of: plan)
        let bridge: ManagedBridge = self.bridges[name] ?? ManagedBridge(plan: plan, node: self.node)
        self.bridges[name] = bridge
        bridge.plan = plan
        bridge.placement = BridgePlacement(node: self.node)
        if bridge.isRestarting, self.isEligible(bridge) { self.run(bridge) }
        bridge.isRestarting = false
    }

    // MARK: State

    /// This node's response to a peer's poll, by bridge name.
    package func reports() async -> [String: PlacementReport] {
        guard !self.bridges.isEmpty else { return [:] }
        let sessions: [BridgeSessionStatus] = await self.broker.bridgeSessions()
        return self.bridges.mapValues { self.report(of: $0, sessions: sessions) }
    }

    /// The configured bridges and orphaned sessions of this node, in the order of their names.
    package func snapshots() async -> [BridgeSnapshot] {
        let sessions: [BridgeSessionStatus] = await self.broker.bridgeSessions().filter {
            !$0.holdsDeadLetters || $0.queuedMessages > 0
        }
        return Set(self.bridges.keys).union(sessions.map(\.name)).sorted().map { name -> BridgeSnapshot in
            let bridge: ManagedBridge? = self.bridges[name]
            return BridgeSnapshot(
                name: name,
                plan: bridge?.plan,
                counters: bridge?.counters,
                runner: bridge?.runner?.status,
                session: sessions.first { $0.name == name && !$0.holdsDeadLetters },
                deadLetters: sessions.first { $0.name == name && $0.holdsDeadLetters }?.queuedMessages ?? 0
            )
        }
    }

    /// Makes each bridge that has a `health-topic` send the first of these payloads that fits its limits.
    package func setHealth(_ payloads: [[UInt8]]) {
        self.health = payloads
        for bridge in self.bridges.values { bridge.runner?.setHealth(payloads) }
    }

    /// Moves a bridge's dead letters back to its queue. Has no effect unless this node runs the bridge.
    package func retryDeadLetters(of name: String) {
        self.bridges[name]?.runner?.retryDeadLetters()
    }

    private func isEligible(_ bridge: ManagedBridge) -> Bool {
        self.phase != .released && bridge.plan.configuration.mayRun(on: self.node)
    }

    private func report(of bridge: ManagedBridge, sessions: [BridgeSessionStatus]) -> PlacementReport {
        let session: BridgeSessionStatus? = sessions.first { $0.name == bridge.name && !$0.holdsDeadLetters }
        return bridge.report(isEligible: self.isEligible(bridge), session: session, now: .now())
    }

    // MARK: Polling

    /// Polls rapidly until every bridge has started somewhere or cannot start anywhere.
    private func settle(within timeout: TimeAmount, unless isAbandoned: () -> Bool) async {
        let start: NIODeadline = .now()
        while !self.bridges.isEmpty, !Task.isCancelled, !isAbandoned(), NIODeadline.now() < start + timeout {
            let isSettled: Bool = self.bridges.values.allSatisfy {
                BridgePlacement.isSettled(own: self.report(of: $0, sessions: []), peers: self.peers.peers(of: $0.name))
            }
            if isSettled, self.polledAt >= start { return }
            self.beginPoll()
            // Peers report only when asked, so there is no event to wait for. A cancellation ends the loop.
            try? await Task.sleep(for: Self.settlingInterval)
        }
    }

    private func requestPoll() {
        if self.phase == .running, !self.bridges.isEmpty { self.beginPoll() }
    }

    /// Polls now, or after the poll that is in progress.
    private func beginPoll() {
        self.needsPoll = true
        guard self.polling == nil else { return }
        self.pollTimer.take()?.cancel()
        self.observeMembership()
        self.polling = Task {
            while self.needsPoll {
                self.needsPoll = false
                await self.poll()
            }
            self.polling = nil
            self.schedulePoll()
        }
    }

    private func observeMembership() {
        guard self.phase == .running, self.membershipObserver == nil, let cluster = self.cluster else { return }
        self.membershipObserver = Task {
            await cluster.observeMembership { Task { await self.requestPoll() } }
        }
    }

    private func schedulePoll() {
        let isWaiting: Bool = self.bridges.values.contains {
            $0.runner == nil && self.isEligible($0) || $0.history.activity.isPeerUnreachable
        }
        guard self.phase == .running, isWaiting || !self.peers.isEmpty else { return }
        self.pollTimer = Task {
            // Peers do not announce that a bridge has stopped, so they must be asked periodically.
            try await Task.sleep(for: Duration(BridgePlacement.pollInterval))
            self.requestPoll()
        }
    }

    private func refreshPeers() async {
        let start: NIODeadline = .now()
        let result = await self.cluster?.poll()
        // A later request may have finished first.
        guard start >= self.polledAt else { return }
        self.polledAt = start
        guard let result else { return }
        let now: NIODeadline = .now()
        self.peers.onPoll(result.responses, now: now)
        for bridge in self.bridges.values {
            bridge.history.onPoll(
                isRunning: bridge.runner != nil,
                peers: self.peers.peers(of: bridge.name),
                absences: result.absences,
                isEligible: bridge.plan.configuration.mayRun(on:),
                now: now
            )
            bridge.runner?.onPeers(bridge.history.activity)
        }
    }

    /// What is known about the other nodes that may run the bridge. Only a bridge with an outgoing QoS 2 rule needs a
    /// current result, so other bridges do not wait for a poll.
    private func peerActivity(of name: String) async -> PeerActivity {
        guard let bridge: ManagedBridge = self.bridges[name] else { return PeerActivity() }
        if bridge.plan.rules.outgoing.filters.contains(where: { $0.qos == .exactlyOnce }) { await self.refreshPeers() }
        return bridge.history.activity
    }

    private func poll() async {
        await self.refreshPeers()
        let sessions: [BridgeSessionStatus] = await self.broker.bridgeSessions()
        let now: NIODeadline = .now()
        guard self.phase == .running, !self.isReloading else { return }
        for bridge in self.bridges.values {
            let own: PlacementReport = self.report(of: bridge, sessions: sessions)
            let peers: [PlacementPeers.Peer] = self.peers.peers(of: bridge.name)
            if let action = bridge.placement.onPoll(own: own, peers: peers, now: now) { self.perform(action, bridge) }
        }
    }

    // MARK: Runners

    private func perform(_ action: BridgePlacement.Action, _ bridge: ManagedBridge) {
        switch action {
        case .start:
            self.log(.info, "starting the bridge on this node", bridge.name)
            self.run(bridge)
        case .takeOver(let peer):
            self.log(.notice, "\(peer.logged) cannot reach the remote broker; taking the bridge over", bridge.name)
            self.run(bridge)
        case .yield(let peer):
            self.log(.notice, "\(peer.logged) also runs the bridge; standing by", bridge.name)
            self.beginStopping(bridge)
        case .retry:
            bridge.runner?.retryNow()
        case .probe:
            bridge.probe = Task {
                let loop: any EventLoop = self.broker.bridgeEventLoop(for: bridge.name)
                let succeeded: Bool = await BridgeRunner.probe(bridge.plan, counters: bridge.counters, on: loop)
                if !Task.isCancelled { bridge.placement.onProbe(succeeded: succeeded, now: .now()) }
            }
        }
    }

    private func run(_ bridge: ManagedBridge) {
        self.lastRunnerNumber += 1
        let number: Int = self.lastRunnerNumber
        let name: String = bridge.name
        let runner: BridgeRunner = BridgeRunner(
            plan: bridge.plan,
            broker: self.broker,
            logger: self.logger,
            counters: bridge.counters,
            peers: { await self.peerActivity(of: name) },
            onDisplaced: { Task { await self.onDisplaced(name, runnerNumber: number) } }
        )
        bridge.runner = runner
        bridge.runnerNumber = number
        bridge.history.onStart()
        bridge.counters.restartEstimate()
        runner.setHealth(self.health)
        runner.onPeers(bridge.history.activity)
        Task {
            guard self.activeBridge(name, runnerNumber: number) != nil else { return }
            await runner.start()
            self.activeBridge(name, runnerNumber: number)?.hasStarted = true
        }
    }

    /// Returns the named bridge, or nil if the runner with this number is stopping or has stopped.
    private func activeBridge(_ name: String, runnerNumber: Int) -> ManagedBridge? {
        guard let bridge: ManagedBridge = self.bridges[name], bridge.runnerNumber == runnerNumber else { return nil }
        return bridge.runner != nil && bridge.stopping == nil ? bridge : nil
    }

    private func onDisplaced(_ name: String, runnerNumber: Int) {
        guard let bridge: ManagedBridge = self.activeBridge(name, runnerNumber: runnerNumber) else { return }
        self.log(.notice, "another node has taken the bridge over; standing by", name)
        bridge.placement.onDisplaced(now: .now())
        self.beginStopping(bridge)
    }

    private func beginStopping(_ bridge: ManagedBridge) {
        guard let runner: BridgeRunner = bridge.runner, bridge.stopping == nil else { return }
        bridge.hasStarted = false
        // Swift 6.2 reports a data race if an operand of `&&` captures `bridge`.
        let hasEligiblePeer = self.peers.peers(of: bridge.name).contains { $0.currentReport?.isEligible == true }
        let hasSuccessor = self.phase == .released && hasEligiblePeer
        bridge.stopping = Task {
            await runner.stop(hasSuccessor: hasSuccessor)
            bridge.runner = nil
            bridge.stopping = nil
            self.requestPoll()
        }
    }

    /// Stops the runners concurrently, and abandons their probes.
    private func stop(_ bridges: [ManagedBridge]) async {
        let probes: [Task<Void, Never>] = bridges.compactMap(\.probe)
        for probe in probes { probe.cancel() }
        for bridge in bridges { self.beginStopping(bridge) }
        for task in probes + bridges.compactMap(\.stopping) { await task.value }
    }

    // MARK: Logging

    private func log(_ level: Logger.Level, _ message: Logger.Message, _ bridge: String) {
        self.logger.log(level: level, message, metadata: ["bridge": "\(bridge.logged)"])
    }

    private func logWarnings(of plan: BridgePlan) {
        for warning in plan.warnings { self.log(.warning, "\(warning)", plan.configuration.name) }
    }

    private func logOrphans() async {
        for session in await self.broker.bridgeSessions()
        where self.bridges[session.name] == nil && !session.holdsDeadLetters {
            self.log(.notice, "bridge is not configured; its queue is kept until its session is ended", session.name)
        }
    }
}
