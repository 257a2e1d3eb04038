import DunlinClient
package import NIOCore
package import Protocol
import Support

/// Decides how and when a bridge next tries to connect to the remote broker.
package struct RetrySchedule: Sendable {
    package enum Step: Equatable, Sendable {
        /// Try again at once. The failure was part of a negotiation and is not reported.
        case fallBack
        case nextAddress
        case pause(TimeAmount)
        /// Another client uses the same client identifier. The bridge waits this long before it displaces that client.
        case yield(TimeAmount)
    }

    /// How an accepted connection went.
    package struct Outcome: Sendable {
        package var duration: TimeAmount
        /// The remote's DISCONNECT, if it sent one.
        package var disconnect: Disconnect?
        /// The remote closed without DISCONNECT, which is how MQTT 3 ends a connection that was taken over.
        package var isClosedByRemote: Bool = false
        /// A message was forwarded or rejected.
        package var hasProgress: Bool = false
        /// A message may have caused the disconnection. Identifying that message takes several connections.
        package var suspectsMessage: Bool = false
        /// The next connection tries a later message (see `PoisonSearch`). That connection starts without backoff, so
        /// that a recovering remote broker most likely gets the oldest message first, which preserves the order.
        package var seeksWitness: Bool = false
        /// Whether the remote responded through the compressed stream; nil if the connection was not compressed.
        package var isCompressionConfirmed: Bool?

        package init(duration: TimeAmount) {
            self.duration = duration
        }
    }

    private static let firstPause: TimeAmount = .seconds(1)
    private static let stableDuration: TimeAmount = .seconds(10)
    private static let shortConnectionsMax: Int = 3
    /// The number of connections that suffices to identify a message that makes the remote disconnect.
    private static let suspectConnectionsMax: Int = 10
    /// After this many rounds in which the server closed the connection, older protocol versions are tried again,
    /// because the server may have been replaced by an older one.
    private static let closedRoundsMax: Int = 10
    /// While the login is refused, the pause grows to this many times `retry-max`, because each attempt costs a TLS
    /// handshake on a link that may be metered.
    private static let refusalFactor: Int = 16

    /// When the current series of rounds that reached no address began; nil if the remote has been reached since.
    package private(set) var networkFailingSince: NIODeadline?

    /// Whether the latest round ended with a refusal of the login or a certificate.
    package private(set) var isRefused: Bool = false

    private let configuration: BridgeConfiguration
    private let servers: [ServerAddress]
    private let longestPause: TimeAmount
    private var round: AttemptRound
    private var roundStart: NIODeadline?
    private var hasRoundReachedRemote: Bool = false
    private var pause: TimeAmount = RetrySchedule.firstPause
    private var lastAccepted: RemoteAttempt?
    private var hasRoundRepeated: Bool = false
    private var closedRounds: Int = 0
    private var isRoundRefused: Bool = false
    /// How many more compressed connections may end without a response before one is made without compression. A proxy
    /// can pass the offer and its acceptance, and then fail to parse the stream. An outage looks the same, so the
    /// allowance is larger once compression has worked, and the offer returns after each stable connection.
    private var compressionAttempts: Int = 2
    /// This counter and the next two count kinds of short connections since the last stable connection.
    private var closedConnections: Int = 0
    private var idleConnections: Int = 0
    private var takeovers: Int = 0

    package init(_ plan: BridgePlan) {
        self.configuration = plan.configuration
        self.servers = plan.servers
        self.longestPause = plan.configuration.maximumRetry.settingTime
        self.round = AttemptRound(plan.servers, plan.configuration)
    }

    /// The current attempt, or the next one during a pause.
    package var attempt: RemoteAttempt { self.round.attempt }

    /// The remote keeps closing new connections, as it would if two clients shared an identifier.
    package var isFlapping: Bool { self.closedConnections >= Self.shortConnectionsMax }

    package mutating func onFailed(
        _ failure: AttemptFailure,
        startedAt start: NIODeadline,
        using generator: inout some RandomNumberGenerator
    ) -> Step {
        self.roundStart = self.roundStart ?? start
        if failure.hasReached(self.attempt.server) {
            self.hasRoundReachedRemote = true
            self.networkFailingSince = nil
        }
        // Lost connections must not downgrade the protocol with a server that is known to support it.
        var mayFallBack: Bool = true
        if failure == .closed, self.attempt == self.lastAccepted {
            guard exchange(&self.hasRoundRepeated, with: true) else { return .fallBack }
            self.closedRounds += 1
            mayFallBack = self.closedRounds > Self.closedRoundsMax
        }
        if mayFallBack, self.round.fallBack(after: failure) { return .fallBack }
        if failure.isRefusal { self.isRoundRefused = true }
        if self.round.useNextServer() { return .nextAddress }
        self.isRefused = self.isRoundRefused
        if !self.hasRoundReachedRemote { self.networkFailingSince = self.networkFailingSince ?? self.roundStart }
        self.beginRound(self.servers)
        return .pause(self.takePause(using: &generator))
    }

    package mutating func onAccepted() {
        self.networkFailingSince = nil
        self.isRefused = false
        self.lastAccepted = self.attempt
        self.closedRounds = 0
    }

    package mutating func onEnded(
        _ outcome: Outcome,
        peers: PeerActivity,
        using generator: inout some RandomNumberGenerator
    ) -> Step {
        let isStable: Bool = outcome.duration >= Self.stableDuration
        if isStable { self.onConflictEnded() }
        switch outcome.isCompressionConfirmed {
        case true?: self.compressionAttempts = Self.closedRoundsMax
        case false?: self.compressionAttempts -= 1
        case nil: if isStable { self.compressionAttempts = max(1, self.compressionAttempts) }
        }
        if !isStable, outcome.isClosedByRemote { self.closedConnections += 1 }
        self.idleConnections = isStable || outcome.hasProgress ? 0 : self.idleConnections + 1
        let isSearching: Bool = outcome.suspectsMessage && self.idleConnections < Self.suspectConnectionsMax
        if self.idleConnections <= 1 || isSearching { self.pause = Self.firstPause }

        var servers: [ServerAddress] = self.servers
        // Try this address last, because it keeps accepting connections that forward no messages.
        if self.idleConnections >= Self.shortConnectionsMax, !isSearching,
            let index: Int = servers.firstIndex(of: self.attempt.server)
        {
            servers = Array(servers[(index + 1)...]) + Array(servers[...index])
        }
        if let disconnect = outcome.disconnect, let reference: String = disconnect.properties.serverReference {
            servers = AttemptRound.servers(in: reference, disconnect.reason, from: self.attempt.server) + servers
        }
        self.beginRound(servers)

        if outcome.disconnect?.reason == .sessionTakenOver { self.takeovers += 1 }
        guard self.isConflict(outcome, peers) else {
            return .pause(outcome.seeksWitness && !isSearching ? Self.firstPause : self.takePause(using: &generator))
        }
        let shortest: Int64 = self.longestPause.nanoseconds
        return .yield(.nanoseconds(Int64.random(in: shortest...(5 * shortest), using: &generator)))
    }

    /// Forgets the signs of a second client, for example because a partition has healed.
    package mutating func onConflictEnded() {
        self.closedConnections = 0
        self.takeovers = 0
    }

    private func isConflict(_ outcome: Outcome, _ peers: PeerActivity) -> Bool {
        if outcome.disconnect?.reason == .sessionTakenOver {
            // In an intact cluster, a single takeover is no conflict: the last CONNECT of a node that no longer runs
            // the bridge can arrive late.
            return self.takeovers > 1 || !peers.hasPeers || peers.isPeerUnreachable
        }
        // Without a network partition, short connections are far more often caused by a poor link than by a second
        // client.
        guard outcome.isClosedByRemote, peers.isPeerUnreachable else { return false }
        return outcome.suspectsMessage ? self.closedConnections >= Self.suspectConnectionsMax : self.isFlapping
    }

    private mutating func beginRound(_ servers: [ServerAddress]) {
        var configuration: BridgeConfiguration = self.configuration
        if self.compressionAttempts <= 0 { configuration.usesCompression = false }
        self.round = AttemptRound(servers, configuration)
        self.roundStart = nil
        self.isRoundRefused = false
        self.hasRoundReachedRemote = false
        self.hasRoundRepeated = false
    }

    private mutating func takePause(using generator: inout some RandomNumberGenerator) -> TimeAmount {
        let limit: TimeAmount = self.longestPause * (self.isRefused ? Self.refusalFactor : 1)
        let longest: Int64 = min(self.pause, limit).nanoseconds
        self.pause = .nanoseconds(2 * longest)
        return .nanoseconds(Int64.random(in: (longest / 2)...longest, using: &generator))
    }
}
