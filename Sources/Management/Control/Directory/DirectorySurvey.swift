import LocalBroker

/// Compares the nodes' directories for `node check`.
struct DirectorySurvey: Sendable {
    /// The node that was asked.
    var node: String
    /// The summary of each node, including `node`. Peers that did not respond are reported by other parts of the check.
    var summaries: [String: DirectorySyncRequest.Summary] = [:]
    var conflicts: [DirectoryKey] = []

    var hasEqualDigests: Bool { Set(self.summaries.values.map(\.digest)).count <= 1 }

    var differences: [CheckRequest.Difference] {
        let enforcesUsers: Bool = self.summaries.values.contains { $0.support.enforcesUsers }
        guard enforcesUsers || self.summaries.values.contains(where: { !$0.isEmpty }) else { return [] }
        var found: [CheckRequest.Difference] = []
        func report(_ name: String, _ text: String, other: String? = nil) {
            found.append(
                CheckRequest.Difference(kind: .directory, node: name, other: other, message: "\(name) \(text)")
            )
        }
        for (name, summary) in self.summaries.sorted(by: { $0.key < $1.key }) {
            if summary.digest != self.summaries[self.node]?.digest {
                report(name, "and \(self.node) have different users, roles or bans", other: self.node)
            }
            if enforcesUsers, !summary.support.enforcesUsers {
                report(name, "runs without --users, so it ignores users and roles")
            }
            if !summary.support.hasStorage {
                report(name, "has no data directory, so it cannot store the user directory")
            }
            if !summary.support.isSecured { report(name, "has no authenticated links to replicate its users") }
            if summary.isStorageFailing { report(name, "cannot store user directory changes; check its disk") }
        }
        for key in self.conflicts { report(self.node, "has conflicting versions of \(key.description)") }
        return found
    }
}
