import Cluster
package import DunlinControl
import Gossip
import LocalBroker
import Synchronization

/// The properties and methods with which the console acts on the whole cluster.
extension ClusterNode {
    /// Whether the node has cluster links, and their peers must prove that they belong to the cluster.
    package var hasAuthenticatedLinks: Bool { self.cluster != nil && self.configuration.authenticatesLinks }

    /// Whether the users of the directory can log in.
    package var usesDirectory: Bool { self.configuration.broker.access.usesDirectory }

    /// Registers the console's handlers for requests from authenticated peers.
    package func setConsoleHandlers(_ add: @escaping @Sendable (inout ControlRouter) -> Void) {
        self.state.withLock { $0.addConsoleHandlers = add }
        self.servePeerRequests()
    }

    /// The names of the other members, including dead ones, but not those that have left or been forgotten.
    package func otherMemberNames() async -> Set<String> {
        guard let gossip: GossipNode = self.gossip else { return [] }
        let members: [Member] = await gossip.members().filter { $0.isReachable && $0.tags["role"] == "dunlin" }
        var names: Set<String> = Set(members.map(\.name))
        if let cluster = self.cluster { names.formUnion(await AbsentMembers(gossip: gossip, cluster: cluster).dead) }
        return names.subtracting([self.name])
    }
}
