import DunlinBridgeCore
import LocalBroker
import Logging
import NIOCore
import Protocol
import Synchronization

/// Makes a runner's state visible in its status, the log and the local state topics.
final class RunnerReporter: Sendable {
    private struct State {
        var status: BridgeRunnerStatus = BridgeRunnerStatus()
        /// A problem with the local session, which is shown while the remote connection has no error of its own.
        var localProblem: String?
        /// Why packets are withheld from the remote. This outlasts connections.
        var refusal: String?
        var doubt: SessionRecovery.Doubt?
        /// Why the remote broker accepts no queued messages. This outlasts connections.
        var stall: String?
        var hasAttemptFailed: Bool = false
        var loop: (problem: String, until: NIODeadline)?
        /// The remote broker of this connection supports a lower QoS than a rule has.
        var lowerQoS: String?
        /// When each recent warning may be logged again.
        var muted: [String: NIODeadline] = [:]
        var published: Bool?
        /// The latest publication of the state topics, which the next publication must wait for.
        var publication: Task<Void, Never>?
    }

    private static let repeatInterval: TimeAmount = .minutes(10)
    private static let mutedMax: Int = 64

    let logger: Logger
    private let configuration: BridgeConfiguration
    private let broker: Broker
    private let state: Mutex<State> = Mutex(State())

    init(_ configuration: BridgeConfiguration, broker: Broker, logger: Logger) {
        var logger: Logger = logger
        logger[metadataKey: "bridge"] = "\(configuration.name)"
        self.logger = logger
        self.configuration = configuration
        self.broker = broker
    }

    var status: BridgeRunnerStatus {
        self.state.withLock { state in
            var status: BridgeRunnerStatus = state.status
            let fallback: String? = state.doubt.map { "forwarding at QoS 1 instead of 2: \($0)" }
            let loop: String? = state.loop.flatMap { $0.until > .now() ? $0.problem : nil }
            // A stall is shown in preference to the disconnections that it causes, unless a connection attempt has
            // failed.
            let stall: String? = state.hasAttemptFailed ? nil : state.stall
            let problems: [String?] = [
                stall, status.error, state.localProblem, loop, state.refusal, fallback, state.lowerQoS,
            ]
            status.error = problems.lazy.compactMap { $0 }.first
            return status
        }
    }

    func update(_ body: (inout BridgeRunnerStatus) -> Void) {
        self.state.withLock { body(&$0.status) }
    }

    func setLocalProblem(_ problem: String?) {
        self.state.withLock { $0.localProblem = problem }
    }

    func setRefusal(_ problem: String?) {
        self.state.withLock { $0.refusal = problem }
        if let problem { self.warn("bridge continues without a refused packet; retrying it later", reason: problem) }
    }

    func setStall(_ problem: String?) {
        self.state.withLock { $0.stall = problem }
        if let problem { self.warn("bridge cannot forward its queue; retrying", reason: problem) }
    }

    func onLoop(topic: String, until deadline: NIODeadline) {
        let problem: String =
            "messages on \(topic) return through other bridges; connect each pair of brokers from one side only, or use except"
        self.state.withLock { $0.loop = (problem, deadline) }
        self.warn("bridge is part of a loop; discarding the messages that return", reason: problem)
    }

    func onLowerQoS(_ qos: QoS) {
        let problem: String = "the remote broker supports only QoS \(qos.rawValue); lower the qos of the rules"
        self.state.withLock { $0.lowerQoS = problem }
        self.warn("bridge forwards messages at a lower QoS than its rules have", reason: problem)
    }

    func setDoubt(_ doubt: SessionRecovery.Doubt?) {
        guard self.state.withLock({ exchange(&$0.doubt, with: doubt) }) != doubt else { return }
        guard let doubt else { return self.logger.notice("bridge forwards at QoS 2 again") }
        self.logger.warning(
            "bridge forwards QoS 2 messages at QoS 1 to prevent loss; duplicates are possible",
            metadata: ["reason": "\(doubt)"]
        )
    }

    func onConnected(_ attempt: RemoteAttempt) {
        self.state.withLock { ($0.status.isConnected, $0.hasAttemptFailed) = (true, false) }
        let version: String =
            switch attempt.dialect.version {
            case .v31: "3.1"
            case .v311: "3.1.1"
            case .v5: "5"
            }
        self.logger.info("bridge connected", metadata: ["address": "\(attempt.displayAddress)", "mqtt": "\(version)"])
        self.publishState(isConnected: true)
    }

    func onFailed(_ error: String, at address: String) {
        self.state.withLock { ($0.status.error, $0.status.address, $0.hasAttemptFailed) = (error, address, true) }
        self.warn("bridge cannot connect; retrying", reason: "\(address): \(error)")
    }

    func onDisconnected(_ error: String) {
        self.state.withLock { ($0.status.error, $0.status.isConnected, $0.lowerQoS) = (error, false, nil) }
        self.logger.warning("bridge disconnected; reconnecting", metadata: ["reason": "\(error)"])
        self.publishState(isConnected: false)
    }

    /// Logs a lasting problem once every ten minutes, and its repetitions at debug level.
    func warn(_ message: String, reason: String) {
        let now: NIODeadline = .now()
        let isNew: Bool = self.state.withLock { state in
            state.muted = state.muted.filter { $0.value > now }
            guard state.muted[reason] == nil, state.muted.count < Self.mutedMax else { return false }
            state.muted[reason] = now + Self.repeatInterval
            return true
        }
        self.logger.log(level: isNew ? .warning : .debug, "\(message)", metadata: ["reason": "\(reason)"])
    }

    /// Publishes the local state topics if their value has changed.
    func publishState(isConnected: Bool) {
        self.state.withLock { state in
            guard state.published != isConnected else { return }
            state.published = isConnected
            let previous: Task<Void, Never>? = state.publication
            state.publication = Task {
                await previous?.value
                await self.broker.publishBridgeState(
                    clientID: self.configuration.clientID,
                    localTopic: self.configuration.localStateTopic,
                    isConnected: isConnected
                )
            }
        }
    }

    func waitUntilPublished() async {
        let last: Task<Void, Never>? = self.state.withLock { $0.publication }
        await last?.value
    }
}
