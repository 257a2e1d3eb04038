import DunlinControl
import LocalBroker

/// The response of the `protection` route: how many subscribers of all nodes would miss messages in a failover.
struct ClusterProtection: Encodable, Sendable {
    let subscribers: Int
    let unprotected: Int
    let nodes: [UnavailableNode]

    init(using requests: ClusterRequests) async throws(ConsoleProblem) {
        let (responses, missing) = try await requests.sendToAll(ProtectionRequest())
        let sum = responses.reduce(into: ProtectionSummary()) { $0.add($1.body) }
        (self.subscribers, self.unprotected, self.nodes) = (sum.subscribers, sum.unprotected, missing)
    }
}
