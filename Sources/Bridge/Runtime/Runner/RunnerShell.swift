import DunlinBridgeCore
import DunlinClient
import LocalBroker
import Logging
import NIOCore
import Protocol
import Support

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

/// Opens a bridge's two connections, joins them, and starts over when either ends. Owned by the bridge's event loop.
///
/// The remote is contacted only while this node holds the local session.
final class RunnerShell {
    struct Context: Sendable {
        let plan: BridgePlan
        let broker: Broker
        let eventLoop: any EventLoop
        let reporter: RunnerReporter
        let counters: BridgeCounters
        let peers: @Sendable () async -> PeerActivity
        let onDisplaced: @Sendable () -> Void
    }

    private enum Phase {
        /// The next attempt begins as soon as the local connection is ready.
        case due
        case pausing
        case connecting(RemoteHandshake)
        /// The remote has accepted the connection, and the local session is being prepared for it.
        case preparing(BridgeEndpoint)
        case spliced(SpliceShell)
        /// Waiting for the remote to close after DISCONNECT.
        case closing
        case ended
    }

    private static let startTimeout: TimeAmount = .seconds(10)
    private static let reopenPause: TimeAmount = .milliseconds(250)
    private static let resubscribePause: TimeAmount = .seconds(30)
    private static let contestInterval: TimeAmount = .seconds(5)
    private static let linger: TimeAmount = .seconds(1)

    private static var systemTime: String { Date.ISO8601FormatStyle(includingFractionalSeconds: true).format(Date()) }

    private let context: Context
    private var phase: Phase = .due
    private var local: LocalConnection?
    private var schedule: RetrySchedule
    private var remoteSession: RemoteSession
    private var recovery: SessionRecovery
    private var offers: RetainedOffers
    private var health: [[UInt8]] = []
    private var memory: SpliceMemory = SpliceMemory(salt: .random(in: 0...UInt64.max))
    private let deadLetters: DeadLetterConnection
    private var generator: SystemRandomNumberGenerator = SystemRandomNumberGenerator()
    private var retryTimer: Scheduled<Void>?
    private var localTimer: Scheduled<Void>?
    private var contestTimer: Scheduled<Void>?
    private var refreshTimer: Scheduled<Void>?
    /// The result of the latest poll.
    private var peers: PeerActivity?
    private var peerRequest: BackgroundWork<PeerActivity>?
    private var started: EventLoopPromise<Void>?
    private var stopped: EventLoopPromise<Void>?

    private var plan: BridgePlan { self.context.plan }
    private var reporter: RunnerReporter { self.context.reporter }

    init(_ context: Context) {
        self.context = context
        self.deadLetters = DeadLetterConnection(
            name: context.plan.configuration.name,
            broker: context.broker,
            logger: context.reporter.logger,
            counters: context.counters
        )
        self.offers = RetainedOffers(rules: context.plan.rules)
        self.schedule = RetrySchedule(context.plan)
        self.remoteSession = RemoteSession(context.plan.configuration)
        self.recovery = SessionRecovery(sendsExactlyOnce: context.plan.sendsExactlyOnce)
    }

    func start() -> EventLoopFuture<Void> {
        guard case .due = self.phase, self.local == nil else { return self.context.eventLoop.makeSucceededVoidFuture() }
        let started: EventLoopPromise<Void> = self.context.eventLoop.makePromise()
        self.started = started
        let timer: Scheduled<Void> = self.after(Self.startTimeout) {
            self.reporter.setLocalProblem("waiting for the bridge's queue to become available on this node")
            started.succeed()
        }
        started.futureResult.whenComplete { _ in timer.cancel() }
        self.reporter.update { $0.address = self.schedule.attempt.displayAddress }
        self.openLocal()
        return started.futureResult
    }

    func stop(hasSuccessor: Bool) -> EventLoopFuture<Void> {
        if let stopped { return stopped.futureResult }
        let stopped: EventLoopPromise<Void> = self.context.eventLoop.makePromise()
        self.stopped = stopped
        if case .spliced(let shell) = self.phase {
            shell.stop(handoffTime: hasSuccessor ? Self.systemTime : nil)
        } else {
            self.end()
        }
        return stopped.futureResult
    }

    func retryNow() {
        guard case .pausing = self.phase, self.schedule.networkFailingSince != nil else { return }
        self.endPause()
    }

    func retryIfRefused() {
        if case .pausing = self.phase, self.schedule.isRefused { self.endPause() }
    }

    func retryDeadLetters() {
        if case .ended = self.phase { return }
        if case .spliced(let shell) = self.phase {
            shell.retryRefusedTopics()
        } else {
            self.memory.retryRefusedTopics()
        }
        self.deadLetters.retry()
    }

    func setHealth(_ payloads: [[UInt8]]) {
        self.health = payloads
        if case .spliced(let shell) = self.phase { shell.setHealth(payloads) }
    }

    func onPeers(_ peers: PeerActivity) {
        guard exchange(&self.peers, with: peers) != peers, case .spliced(let shell) = self.phase else { return }
        self.recordDoubt()
        shell.setFallback(self.recovery.doubt(peers: peers) != nil)
    }

    // MARK: The local connection

    private func openLocal() {
        self.closeLocal()
        self.reporter.setLocalProblem(nil)
        do {
            self.local = try LocalConnection(self.plan, broker: self.context.broker) { self.onLocal($0) }
            self.deadLetters.setOutgoing(self.local)
        } catch {
            self.onLocalClosed(nil)
        }
    }

    private func closeLocal() {
        self.localTimer.take()?.cancel()
        self.refreshTimer.take()?.cancel()
        self.deadLetters.setOutgoing(nil)
        let local: LocalConnection? = self.local.take()
        local?.close()
    }

    private func onLocal(_ event: LocalConnection.Event) {
        switch event {
        case .ready:
            if self.localTimer == nil { self.reporter.setLocalProblem(nil) }
            // A crashed process or a dead node may have left a retained `1` on the state topics.
            self.reporter.publishState(isConnected: false)
            self.started?.succeed()
            self.connectIfDue()
        case .problem(let problem):
            self.reporter.setLocalProblem(problem)
            self.reporter.warn("bridge cannot subscribe locally; retrying", reason: problem)
            guard self.localTimer == nil else { return }
            self.localTimer = self.after(Self.resubscribePause) { self.local?.link.channel.close(promise: nil) }
        case .closed(let reason):
            self.onLocalClosed(reason)
        }
    }

    private func onLocalClosed(_ reason: ReasonCode?) {
        guard reason != .sessionTakenOver else { return self.onDisplaced() }
        let code: String = reason.map { " (\($0))" } ?? ""
        self.reporter.setLocalProblem("the bridge's session is not available on this node\(code); check the node's log")
        self.abandonAttempt()
        self.closeLocal()
        // If an operator has ended the session, nothing is queued until the bridge subscribes again.
        let pause: TimeAmount = reason == .administrativeAction ? .zero : Self.reopenPause
        self.localTimer = self.after(pause) { self.openLocal() }
    }

    // MARK: Connecting to the remote

    private func connectIfDue() {
        guard case .due = self.phase, let local, local.isReady, let session: LocalSession = local.session else {
            return
        }
        let attempt: RemoteAttempt = self.schedule.attempt
        let isClean: Bool = self.recovery.needsCleanStart(isPaired: session.isPaired) && !self.remoteSession.isDiscarded
        let connect = attempt.connect(self.plan.configuration, forcesCleanStart: isClean, time: Self.systemTime)
        let handshake: RemoteHandshake = RemoteHandshake(
            to: attempt.server,
            connect: connect,
            counters: self.context.counters,
            on: self.context.eventLoop
        )
        let start: NIODeadline = .now()
        self.phase = .connecting(handshake)
        handshake.start(self.plan.configuration) { outcome in
            if handshake.isConnAckMissing { self.remoteSession.onConnAckMissing() }
            if case .failed(let failure) = outcome { self.onFailed(failure, startedAt: start) }
            if case .accepted(let remote, let connAck) = outcome { self.onAccepted(connect, connAck, remote, local) }
        }
    }

    private func onFailed(_ failure: AttemptFailure, startedAt start: NIODeadline) {
        let attempt: RemoteAttempt = self.schedule.attempt
        let step: RetrySchedule.Step = self.schedule.onFailed(failure, startedAt: start, using: &self.generator)
        self.reporter.update { $0.networkFailingSince = self.schedule.networkFailingSince }
        if step != .fallBack {
            self.reporter.onFailed(
                failure.text(for: attempt.server, self.plan.configuration),
                at: attempt.displayAddress
            )
        }
        self.take(step, peers: PeerActivity())
    }

    private func onAccepted(_ connect: Connect, _ connAck: ConnAck, _ remote: BridgeEndpoint, _ local: LocalConnection)
    {
        let attempt: RemoteAttempt = self.schedule.attempt
        self.phase = .preparing(remote)
        if attempt.isCompressed(after: connAck) {
            // This fails only if the connection has closed or there is no memory. The splice then finds it closed.
            if (try? remote.beginCompression(level: self.plan.compressionLevel)) == nil { remote.close() }
        }
        self.schedule.onAccepted()
        self.reporter.update { ($0.address, $0.error, $0.networkFailingSince) = (attempt.displayAddress, nil, nil) }
        switch self.remoteSession.onAccepted(connect, connAck, by: attempt.server) {
        case .resume where self.plan.sendsExactlyOnce:
            self.withPeers { self.startSplice(remote, connAck, isResumed: true, peers: $0) }
        case .resume:
            self.startSplice(remote, connAck, isResumed: true, peers: PeerActivity())
        case .clearReceipts:
            local.link.clearReceipts {
                // Defer the start, because the broker may call this closure in the middle of its own work.
                self.context.eventLoop.assumeIsolated().execute {
                    self.startSplice(remote, connAck, isResumed: false, peers: self.peers ?? PeerActivity())
                }
            }
        case .reconnect:
            // DISCONNECT without properties can always be encoded.
            try? remote.send(.disconnect(Disconnect()), version: connect.version)
            remote.close(within: Self.linger) { if self.isPreparing(remote) { self.endPause() } }
        }
    }

    private func isPreparing(_ remote: BridgeEndpoint) -> Bool {
        if case .preparing(let current) = self.phase { current === remote } else { false }
    }

    private func abandonAttempt() {
        switch self.phase {
        case .connecting(let handshake): handshake.cancel()
        case .preparing(let remote): remote.close()
        case .due, .pausing, .spliced, .closing, .ended: return
        }
        self.remoteSession.onConnAckMissing()
        self.phase = .due
    }

    // MARK: The splice

    private func startSplice(_ remote: BridgeEndpoint, _ connAck: ConnAck, isResumed: Bool, peers: PeerActivity) {
        guard self.isPreparing(remote), let local, let session = local.session, let localConnAck = local.connAck else {
            return
        }
        let attempt: RemoteAttempt = self.schedule.attempt
        let now: NIODeadline = .now()
        var setup: SpliceSetup = SpliceSetup(version: attempt.dialect.version, remote: connAck, local: localConnAck)
        setup.subscribes = self.remoteSession.needsSubscriptions
        setup.removedFilters = session.removedFilters
        setup.stateQoS = attempt.stateQoS
        setup.retainsState = attempt.retainsState
        setup.hasHealthWill = attempt.hasHealthWill
        setup.isCompressed = attempt.isCompressed(after: connAck)
        setup.roundTrip = remote.socket?.roundTrip
        self.reporter.update { [setup] in $0.isCompressed = setup.isCompressed }
        let unfinished: UnfinishedExchanges = local.link.unfinishedExchanges()
        setup.sweep = self.recovery.onConnected(
            isSessionPresent: isResumed && (connAck.properties.maximumQoS ?? .exactlyOnce) == .exactlyOnce,
            local: .init(
                isPaired: session.isPaired,
                packetIDs: unfinished.packetIDs,
                hasDropped: unfinished.hasDropped,
                isContested: session.isContested
            ),
            peers: peers,
            now: now
        )
        setup.fallback = self.recovery.fallback
        if let latest = self.peers { setup.fallback.isWanted = self.recovery.doubt(peers: latest) != nil }
        self.offers.onConnected(doubt: self.remoteSession.takeDoubt(), local)
        let splice: Splice = Splice(plan: self.plan, setup: setup, memory: self.memory, now: now)
        let shell: SpliceShell = SpliceShell(splice, local: local, remote: remote, counters: self.context.counters)
        self.phase = .spliced(shell)
        if !self.health.isEmpty { shell.setHealth(self.health) }
        shell.start { event in
            switch event {
            case .sending: self.onSending()
            case .notice(let notice): self.onNotice(notice, local)
            case .ended(let ending): self.onSpliceEnded(ending, shell, remote, duration: .now() - now)
            }
        }
    }

    /// Logs a change of QoS, and stores for later runners whether another copy of the local session may have left QoS 2
    /// identifiers at the remote broker.
    private func recordDoubt() {
        self.contestTimer.take()?.cancel()
        guard self.plan.sendsExactlyOnce, case .spliced(let shell) = self.phase, shell.isSending else { return }
        let peers: PeerActivity = self.peers ?? PeerActivity()
        self.reporter.setDoubt(self.recovery.doubt(peers: peers))
        let isContested: Bool = self.recovery.isContested(peers: peers, lastHeard: shell.splice.lastHeard)
        self.local?.update { $0.setContested(isContested) }
        if isContested { self.contestTimer = self.after(Self.contestInterval) { self.recordDoubt() } }
    }

    private func onSending() {
        self.recordDoubt()
        self.reporter.onConnected(self.schedule.attempt)
        guard self.plan.rules.mayEcho, self.schedule.attempt.echoes else { return }
        self.reporter.warn(
            "the remote broker echoes messages that match both incoming and outgoing rules",
            reason: "the connection uses MQTT 3 without the bridge bit; use separate topics to avoid echoes"
        )
    }

    /// Fetches the remote broker's retained messages again once the outgoing backlog is small enough to compare them
    /// with the local ones. The earlier fetch ignored the retained messages on outgoing topics.
    private func refreshAfterBacklog(_ local: LocalConnection) {
        self.refreshTimer?.cancel()
        self.refreshTimer = self.after(.seconds(1)) {
            guard case .spliced(let shell) = self.phase else { return }
            if local.link.canCompareRetained { shell.refreshRetained() } else { self.refreshAfterBacklog(local) }
        }
    }

    private func onNotice(_ notice: SpliceNotice, _ local: LocalConnection) {
        switch notice {
        case .subscribed:
            self.remoteSession.onSubscribed()
            self.reporter.update { $0.error = nil }
        case .unsubscribed(let filters):
            local.update { $0.onUnsubscribed(filters) }
        case .subscriptionFailed(let problem):
            self.reporter.update { $0.error = problem }
            self.reporter.warn("bridge cannot subscribe at the remote broker; retrying", reason: problem)
        case .withholding(let problem):
            self.reporter.setRefusal(problem)
        case .rejected(let topic, let size, let reason):
            self.reporter.logger.warning(
                "bridge rejected a message; it is not forwarded",
                metadata: ["topic": "\(topic)", "size": "\(size)", "reason": "\(reason)"]
            )
        case .deadLetter(let ack, let reason):
            self.deadLetters.add(ack, reason: reason)
        case .stalled(let problem):
            self.reporter.setStall(problem)
        case .loop(let topic, let deadline):
            self.reporter.onLoop(topic: topic, until: deadline)
        case .lowerQoS(let qos):
            self.reporter.onLowerQoS(qos)
        case .retainedRequested:
            local.link.expectRemoteRetained()
            if self.plan.rules.mayEcho, !local.link.canCompareRetained { self.refreshAfterBacklog(local) }
        case .retainedReceived:
            self.offers.onRemoteRetainedReceived(local)
        case .retainedConfirmed(let count):
            local.link.confirmRetained(count: count)
        case .retry:
            // `SpliceShell` handles this notice.
            break
        case .localPacket(let packet):
            local.onPacket(packet)
        }
    }

    private func onSpliceEnded(
        _ ending: SpliceEnding,
        _ shell: SpliceShell,
        _ remote: BridgeEndpoint,
        duration: TimeAmount
    ) {
        self.memory = shell.splice.memory
        self.recovery.onDisconnected(sweep: shell.splice.sweep, lastHeard: shell.splice.lastHeard)
        if ending == .localDisconnected(.sessionTakenOver) {
            remote.close()
            return self.onDisplaced()
        }
        if self.stopped != nil {
            self.phase = .closing
            self.closeLocal()
            self.reporter.publishState(isConnected: false)
            return remote.close(within: Self.linger) { self.end() }
        }
        var outcome: RetrySchedule.Outcome = RetrySchedule.Outcome(duration: duration)
        outcome.isClosedByRemote = ending == .remoteClosed && shell.isClosedByPeer
        outcome.hasProgress = shell.hasProgress && !self.memory.suspectsRemote
        outcome.suspectsMessage = self.memory.suspectsMessage && !self.memory.suspectsRemote
        outcome.seeksWitness = self.memory.seeksWitness
        outcome.isCompressionConfirmed = shell.splice.isCompressionConfirmed
        var text: String = ending.description
        switch ending {
        case .remoteDisconnected(let disconnect):
            outcome.disconnect = disconnect
            if disconnect.reason == .sessionTakenOver { self.recovery.onTakenOver() }
        case .remoteClosed:
            if let error = remote.error as? IOError { text += ": \(plainDescription(of: error))" }
            if let error = remote.error as? any CompressedStreamFailure { text += ": \(error)" }
            if self.schedule.isFlapping { text += "; check the network, and that no other client uses this client-id" }
        default:
            break
        }
        remote.close()
        self.phase = .pausing
        self.reporter.onDisconnected(text)
        // Only a new connection makes the broker resend what was in flight.
        self.openLocal()
        self.withPeers { [outcome] peers in
            guard case .pausing = self.phase else { return }
            self.take(self.schedule.onEnded(outcome, peers: peers, using: &self.generator), peers: peers)
        }
    }

    // MARK: Pauses

    private func take(_ step: RetrySchedule.Step, peers: PeerActivity) {
        self.phase = .pausing
        let shortest: TimeAmount = .seconds(Int64(self.plan.limits.attemptSeconds))
        switch step {
        case .fallBack, .nextAddress:
            if shortest == .zero { self.endPause() } else { self.take(.pause(shortest), peers: peers) }
        case .pause(let pause):
            self.retryTimer = self.after(max(pause, shortest)) { self.endPause() }
        case .yield(let pause):
            self.reporter.logger.warning(
                "another client or node appears to use the bridge's client-id; delaying the next attempt",
                metadata: ["seconds": "\(pause.nanoseconds / 1_000_000_000)"]
            )
            guard peers.isPeerUnreachable else { return self.take(.pause(pause), peers: peers) }
            self.pauseWhilePartitioned(until: .now() + pause)
        }
    }

    private func pauseWhilePartitioned(until deadline: NIODeadline) {
        let remaining: TimeAmount = deadline - .now()
        guard remaining > .zero else { return self.endPause() }
        self.retryTimer = self.after(min(remaining, .seconds(1))) {
            self.withPeers { peers in
                guard case .pausing = self.phase else { return }
                if peers.isPeerUnreachable { return self.pauseWhilePartitioned(until: deadline) }
                self.schedule.onConflictEnded()
                self.endPause()
            }
        }
    }

    private func endPause() {
        self.retryTimer.take()?.cancel()
        self.phase = .due
        self.connectIfDue()
    }

    private func after(_ delay: TimeAmount, _ body: @escaping () -> Void) -> Scheduled<Void> {
        self.context.eventLoop.assumeIsolated().scheduleTask(in: delay, body)
    }

    private func withPeers(_ body: @escaping (PeerActivity) -> Void) {
        let peers: @Sendable () async -> PeerActivity = self.context.peers
        self.peerRequest?.cancel()
        self.peerRequest = BackgroundWork(on: self.context.eventLoop) { await peers() }
        self.peerRequest?.result.assumeIsolated().whenSuccess(body)
    }

    // MARK: Ending

    /// Ends the runner without changing the state topics, which the node that has taken over now sets.
    private func onDisplaced() {
        self.end()
        self.context.onDisplaced()
    }

    private func end() {
        self.abandonAttempt()
        self.phase = .ended
        self.contestTimer.take()?.cancel()
        self.peerRequest?.cancel()
        self.retryTimer.take()?.cancel()
        self.closeLocal()
        self.deadLetters.close()
        self.reporter.update { $0.isConnected = false }
        self.started?.succeed()
        // Report the stop in a later task, so that the broker first handles the close of the local connection.
        if let stopped { self.context.eventLoop.execute { stopped.succeed() } }
    }
}

@available(*, unavailable)
extension RunnerShell: Sendable {}
