import LocalBroker
import NIOCore
import Support

/// Keeps the cluster ports from being a way around the restrictions of clients. A member is not subject to those, and
/// without a key, any host on a private network can become one.
extension ClusterNodeConfiguration {
    /// The address of the cluster ports; nil for all addresses.
    package var clusterHost: String? { self.bindHost ?? self.inheritedHost }

    private var inheritedHost: String? {
        let hasOwnSettings: Bool =
            self.bindHost != nil || self.advertise != nil || self.expectsPeers || self.authenticatesLinks
            || self.allowsUnprotectedCluster
        return hasOwnSettings ? nil : self.clientHost
    }

    private var expectsPeers: Bool { !self.join.isEmpty || self.replicas ?? 0 > 0 }

    /// The configuration in effect, as far as the settings alone decide it.
    package func withSafeClusterPorts() throws(ClusterNodeError) -> ClusterNodeConfiguration {
        try self.withSafeClusterPorts(for: Restrictions(self.broker), members: [])
    }

    /// The configuration in effect, in which unprotected cluster ports are closed if clients are restricted.
    ///
    /// - Parameter members: the other members that the node remembers.
    /// - Throws: if the node belongs to a cluster that could not reach it. Its peers would take over its sessions while
    ///   it still serves them.
    func withSafeClusterPorts(
        for restrictions: Restrictions,
        members: [KnownMember]
    ) throws(ClusterNodeError) -> ClusterNodeConfiguration {
        guard self.gossipPort != nil, !self.authenticatesLinks, !self.allowsUnprotectedCluster else { return self }
        guard !restrictions.isEmpty else {
            guard let host: String = self.inheritedHost, Self.isLoopback(host),
                let member: KnownMember = members.first(where: { !Self.isLoopback($0.host) })
            else { return self }
            throw ClusterNodeError(
                .invalidConfiguration,
                """
                the cluster ports follow the MQTT listener to \(host), where the member \(member.name.logged) cannot \
                reach them; set --advertise to this host's address, or --gossip-port off for a standalone node
                """
            )
        }
        guard !self.expectsPeers, members.isEmpty else {
            let cluster: String = members.first.map { "the cluster of \($0.name.logged)" } ?? "a cluster"
            let isStored: Bool = Restrictions(self.broker).isEmpty
            throw ClusterNodeError(
                .invalidConfiguration,
                """
                this node\(isStored ? "'s data" : "") has logins or an ACL and belongs to \(cluster), but there is no \
                cluster key, so any host on a private network could join and use all topics; \(self.protectionAdvice)\
                \(self.expectsPeers ? "" : "; for a standalone node, set --gossip-port off")\
                \(isStored ? "; to do without logins and the ACL, set --anonymous" : "")
                """
            )
        }
        var standalone: ClusterNodeConfiguration = self
        standalone.gossipPort = nil
        return standalone
    }

    var protectionAdvice: String {
        let advice: String = "set --cluster-secret on all nodes"
        guard !self.broker.access.usesDirectory else { return advice }
        return "\(advice), or --unprotected-cluster to let any private host join"
    }

    package static func isLoopback(_ host: String) -> Bool {
        host == "localhost"
            || (try? SocketAddress(ipAddress: host, port: 0))?.withIPBytes { AddressScope($0) } == .loopback
    }
}
