import Cluster
import Gossip
import Logging
import Synchronization

/// Logs once, when a node meets its first peer, what a failure would lose and whether anyone can join the cluster.
///
/// A node that stays alone logs nothing, and neither does one that has a data directory, a replica and a cluster key.
final class FirstPeerNotice: Sendable {
    private let configuration: ClusterNodeConfiguration
    private let isLogged: Atomic<Bool> = Atomic(false)

    init(_ configuration: ClusterNodeConfiguration) {
        self.configuration = configuration
    }

    func onMembership(_ event: MembershipEvent) {
        guard case .joined(let member) = event, !member.isLocal, member.tags[ClusterService.linkTag] != nil,
            self.configuration.hasLinks, !self.isLogged.exchange(true, ordering: .relaxed)
        else { return }
        let sentences = [self.loss(peerTags: member.tags), self.exposure].compactMap(\.self)
        if !sentences.isEmpty { self.configuration.logger.notice("\(sentences.joined(separator: ". "))") }
    }

    private func loss(peerTags: [String: String]) -> String? {
        let replicas = self.configuration.replicaConfiguration
        let subject = "this node's sessions and queued messages"
        guard replicas.count > 0 else {
            let isInMemory = if case .none = self.configuration.broker.storage { true } else { false }
            guard isInMemory else { return "\(subject) are not replicated, and would not survive the loss of its disk" }
            let advice = self.configuration.replicas == nil ? "set --data to a directory" : "remove --replicas 0"
            return "\(subject) are not replicated, and would not survive its failure; for failover, \(advice)"
        }
        if replicas.canBeHeld(byMemberWith: peerTags) {
            guard !replicas.hasStorage else { return nil }
            return """
                \(subject) are replicated in memory: they survive its failure, but not a power cut of all nodes; \
                set --data to a directory to store them
                """
        }
        return """
            \(subject) would not survive \(replicas.hasStorage ? "the loss of its disk" : "its failure") until a \
            node joins that can hold their replica; for failover, give every node a data directory (--data)
            """
    }

    /// The warning that the cluster ports are unprotected, if they are.
    private var exposure: String? {
        guard !self.configuration.authenticatesLinks, !ClusterNodeConfiguration.isLoopback(self.configuration.linkHost)
        else { return nil }
        return """
            The cluster ports are unprotected: any host on a private network can join and read all messages; set \
            --cluster-secret on every node
            """
    }
}
