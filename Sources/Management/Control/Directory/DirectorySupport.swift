import LocalBroker

/// The settings of a node that determine which directory changes it can accept and confirm.
package struct DirectorySupport: Codable, Equatable, Sendable {
    package var hasStorage: Bool
    /// Whether the node has authenticated links, or is not part of a cluster.
    package var isSecured: Bool
    /// Whether users and roles are enforced. Bans always are.
    package var enforcesUsers: Bool

    package init(hasStorage: Bool, isSecured: Bool, enforcesUsers: Bool) {
        self.hasStorage = hasStorage
        self.isSecured = isSecured
        self.enforcesUsers = enforcesUsers
    }

    /// Returns why this node refuses a change to a ban, or to a user or role; nil if the node supports the change.
    func refusal(isBan: Bool) -> DirectoryRefusal? {
        var missing: [String] = []
        if !isBan, !self.enforcesUsers { missing.append("--users") }
        if !self.hasStorage { missing.append("--data") }
        if !self.isSecured {
            missing.append("either authenticated links (--cluster-secret or --cluster-key-file) or --gossip-port off")
        }
        guard !missing.isEmpty else { return nil }
        let subject: String = isBan ? "bans" : "users and roles"
        let settings: String = missing.joined(separator: " and ")
        return DirectoryRefusal(.unavailable, "\(subject) are not enabled; start the node with \(settings)")
    }
}
