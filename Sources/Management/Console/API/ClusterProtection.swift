import DunlinControl
import LocalBroker

/// The response of the `protection` route: how many subscribers of all nodes would miss messages in a failover.
struct ClusterProtection: Encodable, Sendable {
    let subscribers: Int
    let unprotected: Int
    let nodes: [NodeNote]

    init(asking questions: ClusterQuestions) async throws(ConsoleProblem) {
        let (answers, missing) = try await questions.askAll(ProtectionQuestion())
        let sum = answers.reduce(into: ProtectionSummary()) { $0.add($1.body) }
        (self.subscribers, self.unprotected, self.nodes) = (sum.subscribers, sum.unprotected, missing)
    }
}
