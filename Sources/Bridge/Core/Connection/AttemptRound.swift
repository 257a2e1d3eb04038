import DunlinClient
import Protocol

/// One pass through a bridge's addresses, with their fallbacks and redirections. The attempts of a round follow each
/// other without a pause, so their number is bounded.
struct AttemptRound: Sendable {
    private static let referencesMax: Int = 5
    private static let serversPerReferenceMax: Int = 16

    private(set) var attempt: RemoteAttempt
    /// The parameters with which each server is tried first.
    private let initial: RemoteAttempt
    private let dialects: [RemoteAttempt.Dialect]
    private let hasWill: Bool
    private var remaining: [ServerAddress]
    private var references: Set<String> = []

    /// - Parameter servers: must not be empty.
    init(_ servers: [ServerAddress], _ configuration: BridgeConfiguration) {
        self.dialects = RemoteAttempt.Dialect.all(for: configuration)
        self.hasWill = configuration.stateTopic != nil || configuration.healthTopic != nil
        // AWS requires the same permission for a retained will as for other retained messages.
        let retainsState: Bool = configuration.forwardsRetain || configuration.service != .aws
        self.initial = RemoteAttempt(
            server: servers[0],
            dialect: self.dialects[0],
            retainsState: retainsState,
            hasHealthWill: self.hasWill && configuration.stateTopic == nil
        )
        self.attempt = self.initial
        self.remaining = Array(servers.dropFirst())
    }

    /// Adapts the attempt to the server's refusal, for example with an older protocol. Returns false if no fallback is
    /// left.
    mutating func fallBack(after failure: AttemptFailure) -> Bool {
        guard case .refused(let connAck) = failure else {
            return failure == .closed && (self.useNextDialect() || self.omitHealthWill())
        }
        switch connAck.reason {
        case .unsupportedProtocolVersion:
            self.attempt.dialect.offersCompression = false
            return self.useNextDialect()
        case .malformedPacket, .protocolError:
            return self.omitOffer()
        case .retainNotSupported where self.hasWill && self.attempt.retainsState:
            self.attempt.retainsState = false
            return true
        case .qosNotSupported where self.hasWill && self.attempt.stateQoS != .atMostOnce:
            self.attempt.stateQoS = .atMostOnce
            return true
        case .packetTooLarge, .unspecifiedError, .implementationSpecificError:
            return self.omitOffer() || self.omitHealthWill()
        case .notAuthorized, .topicNameInvalid:
            return self.omitHealthWill()
        default:
            guard let reference: String = connAck.properties.serverReference else { return false }
            let others: [ServerAddress] = Self.servers(in: reference, connAck.reason, from: self.attempt.server)
            guard !others.isEmpty, self.references.count < Self.referencesMax else { return false }
            guard self.references.insert(reference).inserted else { return false }
            self.remaining.insert(contentsOf: others, at: 0)
            return self.useNextServer()
        }
    }

    /// Moves on to the next address. Returns false if the round has no address left.
    mutating func useNextServer() -> Bool {
        guard !self.remaining.isEmpty else { return false }
        self.attempt = self.initial
        self.attempt.server = self.remaining.removeFirst()
        return true
    }

    /// The targets of a redirection. They keep the transport and the certificate name of the original server.
    static func servers(in reference: String, _ reason: ReasonCode, from server: ServerAddress) -> [ServerAddress] {
        guard reason == .useAnotherServer || reason == .serverMoved else { return [] }
        return Array(server.others(in: reference).prefix(Self.serversPerReferenceMax))
    }

    /// Tries again without the offer of compression, because some services refuse a CONNECT with user properties.
    private mutating func omitOffer() -> Bool { exchange(&self.attempt.dialect.offersCompression, with: false) }

    /// Tries again without the will on the health topic. A remote broker that refuses that topic must still get the
    /// other messages.
    private mutating func omitHealthWill() -> Bool {
        guard self.attempt.hasHealthWill else { return false }
        (self.attempt.hasHealthWill, self.attempt.dialect) = (false, self.initial.dialect)
        return true
    }

    private mutating func useNextDialect() -> Bool {
        guard let index: Int = self.dialects.dropLast().firstIndex(of: self.attempt.dialect) else { return false }
        self.attempt.dialect = self.dialects[index + 1]
        return true
    }
}
