import DunlinBridgeCore
import LocalBroker
import NIOCore
import Protocol

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// Moves bytes between a `Splice` and its two channels. Owned by the bridge's event loop.
final class SpliceShell {
    enum Event {
        /// The local window is open for the first time.
        case sending
        case notice(SpliceNotice)
        /// The last event. The receiver closes both connections.
        case ended(SpliceEnding)
    }

    /// What the splice requires after an event.
    private struct Demand {
        let window: Int
        let readsLocal: Bool
        let readsRemote: Bool
        let deadline: NIODeadline?
        let hasEnded: Bool

        /// Reads the splice without changing it. The parameter is `inout` because each property access would otherwise
        /// copy the whole splice.
        init(_ splice: inout Splice) {
            self.window = splice.localWindow
            self.readsLocal = splice.readsLocal
            self.readsRemote = splice.readsRemote
            self.deadline = splice.deadline
            self.hasEnded = splice.ending != nil
        }
    }

    private(set) var splice: Splice
    /// A message was forwarded or rejected.
    private(set) var hasProgress: Bool = false

    private let local: LocalConnection
    private let remote: BridgeEndpoint
    private let counters: BridgeCounters
    private let eventLoop: any EventLoop
    /// The receiver of events; nil once the splice has ended.
    private var onEvent: ((Event) -> Void)?
    private var window: Int = 0
    private(set) var isSending: Bool = false
    private var timer: Scheduled<Void>?
    private var timerDeadline: NIODeadline = .distantFuture
    /// Writing can cause channel events, whose results are handled in another pass instead of recursively.
    private var isApplying: Bool = false
    private var needsAnotherPass: Bool = false

    init(_ splice: Splice, local: LocalConnection, remote: BridgeEndpoint, counters: BridgeCounters) {
        self.splice = splice
        self.local = local
        self.remote = remote
        self.counters = counters
        self.eventLoop = local.link.channel.eventLoop
    }

    /// Whether the remote closed the connection, as opposed to the network failing.
    var isClosedByPeer: Bool {
        guard let error = self.remote.error as? IOError else { return self.remote.isClosed }
        return error.errnoCode == ECONNRESET || error.errnoCode == EPIPE
    }

    func retryRefusedTopics() { self.splice.retryRefusedTopics() }

    func start(onEvent: @escaping (Event) -> Void) {
        self.onEvent = onEvent
        self.local.endpoint.onEvent = { self.onLocal($0) }
        self.remote.onEvent = { self.onRemote($0) }
        self.onLocal(.read)
        self.onRemote(.read)
        self.onRemote(self.remote.isClosed ? .closed : .readComplete)
    }

    func setFallback(_ isWanted: Bool) {
        self.splice.setFallback(isWanted, now: .now())
        self.apply()
    }

    func setHealth(_ payloads: [[UInt8]]) {
        self.splice.setHealth(payloads, now: .now())
        self.apply()
    }

    func refreshRetained() {
        self.splice.refreshRetained(now: .now())
        self.apply()
    }

    func stop(handoffTime: String?) {
        self.splice.stop(handoffTime: handoffTime, now: .now())
        self.apply()
    }

    private func onLocal(_ event: BridgeEndpoint.Event) {
        switch event {
        case .read:
            if let bytes: ByteBuffer = self.local.endpoint.takeBytes() { self.splice.onLocalBytes(bytes, now: .now()) }
        case .readComplete, .inputProgress, .closed:
            self.apply()
        case .writabilityChanged:
            self.onWritability()
        }
    }

    private func onRemote(_ event: BridgeEndpoint.Event) {
        switch event {
        case .read:
            if let bytes: ByteBuffer = self.remote.takeBytes() { self.splice.onRemoteBytes(bytes, now: .now()) }
        case .readComplete:
            self.apply()
        case .inputProgress:
            if self.splice.onRemoteProgress(now: .now()) { self.apply() }
        case .writabilityChanged:
            self.onWritability()
        case .closed:
            self.splice.onRemoteClosed(byPeer: self.isClosedByPeer, now: .now())
            self.apply()
        }
    }

    private func onWritability() {
        self.splice.onWritability(local: self.local.endpoint.isWritable, remote: self.remote.isWritable, now: .now())
        self.apply()
    }

    private func apply() {
        self.needsAnotherPass = true
        guard !self.isApplying, let onEvent else { return }
        self.isApplying = true
        while exchange(&self.needsAnotherPass, with: false) {
            for notice in self.splice.takeNotices() {
                guard case .retry(let packetIDs) = notice else {
                    onEvent(.notice(notice))
                    continue
                }
                self.splice.onRetry(self.local.link.encodeInFlight(packetIDs), now: .now())
                self.needsAnotherPass = true
            }
            self.updateWindow(onEvent)
            self.writeOutputs()
            let demand: Demand = Demand(&self.splice)
            self.local.endpoint.setReading(demand.readsLocal)
            self.remote.setReading(demand.readsRemote)
        }
        self.isApplying = false
        let counts: SpliceCounts = self.splice.takeCounts()
        if counts.sent + counts.received + counts.rejected > 0 {
            self.hasProgress = true
            self.counters.add(
                sent: counts.sent,
                received: counts.received,
                rejected: counts.rejected - counts.deadLetters
            )
        }
        guard Demand(&self.splice).hasEnded || self.local.endpoint.isClosed else { return self.armTimer() }
        self.onEvent = nil
        self.timer.take()?.cancel()
        onEvent(.ended(self.splice.ending ?? .localDisconnected(.unspecifiedError)))
    }

    private func updateWindow(_ onEvent: (Event) -> Void) {
        let wanted: Int = Demand(&self.splice).window
        guard wanted != self.window, self.splice.ending == nil else { return }
        // The splice asks for a window only after its `ReleaseSweep`, so the `paired` marker can now be stored.
        guard self.local.session?.maySend == true else { return self.local.update { $0.pair() } }
        self.window = wanted
        self.local.link.setWindow(wanted)
        if !exchange(&self.isSending, with: true) { onEvent(.sending) }
    }

    private func writeOutputs() {
        if let bytes: ByteBuffer = self.splice.takeLocalOutput() {
            self.local.endpoint.write(bytes)
            self.local.endpoint.flush()
        }
        var needsFlush: Bool = false
        while let bytes: ByteBuffer = self.splice.takeRemoteOutput() {
            needsFlush = true
            self.remote.write(bytes) {
                if self.splice.onRemoteWritten(now: .now()) { return self.apply() }
                if !self.isApplying { self.armTimer() }
            }
        }
        if needsFlush { self.remote.flush() }
    }

    /// Schedules the timer for the splice's deadline, unless it is already set to fire earlier. Deadlines move later
    /// with every message, so the timer is left to fire early instead of being rescheduled.
    private func armTimer() {
        guard let deadline = Demand(&self.splice).deadline, deadline < self.timerDeadline, self.onEvent != nil else {
            return
        }
        self.timer?.cancel()
        self.timerDeadline = deadline
        self.timer = self.eventLoop.assumeIsolated().scheduleTask(deadline: deadline) {
            self.timer = nil
            self.timerDeadline = .distantFuture
            self.splice.onDeadline(now: .now()) { self.remote.socket?.state }
            self.apply()
        }
    }
}

@available(*, unavailable)
extension SpliceShell: Sendable {}
