import NIOCore
import Protocol
import Synchronization

/// What a client would lose if its node failed, and why.
package struct FailoverExposure: Codable, Equatable, Sendable {
    package enum Cost: String, Codable, CaseIterable, Sendable {
        case none
        /// The client would miss messages, but `--failover-replay` covers them.
        case replayed
        case messages
        /// The client has no subscriptions, but would be unable to reconnect.
        case connection
    }

    package enum Reason: String, Codable, Sendable {
        case cleanSession = "clean_session"
        case noSessionExpiry = "no_session_expiry"
        case noReplica = "no_replica"
        case atMostOnce = "qos_0"
        case ownAddress = "own_address"
    }

    package var cost: Cost = .none
    package var reasons: [Reason] = []
}

/// How many of a node's subscribers would miss messages in a failover.
package struct ProtectionSummary: Codable, Equatable, Sendable {
    package var subscribers: Int = 0
    package var unprotected: Int = 0

    package init() {}

    package mutating func add(_ other: ProtectionSummary) {
        self.subscribers &+= other.subscribers
        self.unprotected &+= other.unprotected
    }
}

extension Session {
    /// Whether the session belongs to a client that subscribes to more than `$SYS`. Each node has its own `$SYS`
    /// topics, so a failover loses none of their messages.
    fileprivate var isSubscriber: Bool {
        !self.clientID.isReserved && self.state.subscriptions.keys.contains { !SystemTopics.isPrefix(of: $0.bytes) }
    }
}

extension Shard {
    func exposure(of session: Session) -> FailoverExposure {
        var exposure = FailoverExposure()
        if session.isSubscriber {
            if session.state.expirySeconds == 0 {
                exposure.reasons.append(
                    session.connection?.connect.isCleanStart == false ? .noSessionExpiry : .cleanSession
                )
            } else if self.shared.peerCount.load(ordering: .relaxed) > 0, self.shared.storage?.hasReplicas != true {
                exposure.reasons.append(.noReplica)
            }
            let losesSession = !exposure.reasons.isEmpty
            let exposed = session.state.subscriptions.lazy.filter {
                (losesSession || $0.value.options.qos == 0) && !SystemTopics.isPrefix(of: $0.key.bytes)
            }
            if exposed.contains(where: { $0.value.options.qos == 0 }) { exposure.reasons.append(.atMostOnce) }
            let replay = session.connection == nil ? nil : self.delivery.recorder?.replay
            if !exposed.isEmpty {
                exposure.cost = exposed.allSatisfy { replay?.covers($0.key.bytes) == true } ? .replayed : .messages
            }
        }
        if let connection = session.connection, !connection.isAtVirtualAddress, connection.remoteAddress?.port != nil,
            !connection.isBridgeLink, self.shared.virtualAddress.withLock({ $0 != nil })
        {
            exposure.reasons.append(.ownAddress)
            exposure.cost = session.isSubscriber ? .messages : .connection
        }
        return exposure
    }
}

extension Broker {
    /// Examines the sessions in slices, between which clients are served.
    package func protectionSummary() async -> ProtectionSummary {
        var total = ProtectionSummary()
        for index in self.shards.indices {
            var next: Int? = 0
            while let first = next {
                let slice = await self.query(index) { shard in
                    var summary = ProtectionSummary()
                    let next = shard.walkSessions(from: first, stepsMax: 2_048) { session in
                        guard session.phase == .present, session.isSubscriber else { return 0 }
                        summary.subscribers += 1
                        if shard.exposure(of: session).cost == .messages { summary.unprotected += 1 }
                        return session.state.subscriptions.count
                    }
                    return (summary: summary, next: next)
                }
                total.add(slice?.summary ?? ProtectionSummary())
                next = slice?.next
            }
        }
        return total
    }
}
