package import LocalBroker

/// Asks how many of a node's subscribers would miss messages in a failover.
package struct ProtectionRequest: ControlRequest {
    package typealias Response = ProtectionSummary

    package static let command: String = "protection"

    package init() {}
}

extension FailoverExposure {
    var text: String {
        let cost =
            switch self.cost {
            case .none: "protected"
            case .replayed: "gets a replay"
            case .messages: "misses messages"
            case .connection: "stays disconnected"
            }
        let reasons = self.reasons.map { reason in
            switch reason {
            case .cleanSession: "clean session"
            case .noSessionExpiry: "no session expiry"
            case .noReplica: "no replica"
            case .atMostOnce: "QoS 0"
            case .ownAddress: "host's own address"
            }
        }
        return reasons.isEmpty ? cost : "\(cost): \(reasons.joined(separator: ", "))"
    }
}
