package import Cluster
package import Gossip
package import LocalBroker

/// Collects the node's state from its parts.
package struct StatusCollector: Sendable {
    package let identity: IdentityRequest.Response
    /// The boot epoch at startup. Gossip may have raised it since.
    package let bootEpoch: UInt64
    package let broker: Broker
    package let cluster: ClusterService?
    package let gossip: GossipNode?
    package let bridges: @Sendable () async -> [BridgesRequest.Item]
    /// Adds the fields that only the `ClusterNode` knows, such as the state of the virtual address.
    private let complete: @Sendable (inout StatusRequest.Response) -> Void

    package init(
        identity: IdentityRequest.Response,
        bootEpoch: UInt64,
        broker: Broker,
        cluster: ClusterService? = nil,
        gossip: GossipNode? = nil,
        bridges: @escaping @Sendable () async -> [BridgesRequest.Item] = { [] },
        complete: @escaping @Sendable (inout StatusRequest.Response) -> Void = { _ in }
    ) {
        self.identity = identity
        self.bootEpoch = bootEpoch
        self.broker = broker
        self.cluster = cluster
        self.gossip = gossip
        self.bridges = bridges
        self.complete = complete
    }

    /// Whether a mismatched key or certificate excludes the node from its cluster. Does not wait for a shard.
    package static func isRejected(gossip: GossipNode?, cluster: ClusterService?) async -> Bool {
        if cluster?.isRejected == true { return true }
        return await gossip?.isRejected() ?? false
    }

    package func respond() async throws -> StatusRequest.Response {
        var response = try await self.collect()
        self.complete(&response)
        return response
    }

    private func collect() async throws -> StatusRequest.Response {
        let status = try await self.broker.status()
        let members = await self.gossip?.members() ?? []
        let expiry = self.broker.certificateExpirySeconds
        var response = StatusRequest.Response(
            node: NodeSection(
                name: self.identity.name,
                release: self.identity.release,
                uptimeSeconds: status.uptimeSeconds,
                bootEpoch: members.first(where: \.isLocal)?.bootEpoch ?? self.bootEpoch,
                listeners: self.identity.addresses,
                acceptsClients: self.broker.acceptsClients,
                certificateExpiry: expiry.isEmpty ? nil : expiry
            ),
            broker: BrokerSection(status)
        )
        response.node.isRejected = await Self.isRejected(gossip: self.gossip, cluster: self.cluster)
        response.node.shortage = self.broker.shortage?.rawValue
        response.storage = self.broker.storageStatus.map { StorageSection($0) }
        if response.storage != nil, let written = self.broker.writtenBytes {
            response.storage?.writtenBytes = written.total
            response.storage?.writtenBytesPerDay = written.perDay
        }
        let bridges: [BridgesRequest.Item] = await self.bridges()
        response.bridges = bridges.isEmpty ? nil : bridges.map(\.published)
        guard let gossip = self.gossip else { return response }
        response.gossip = GossipSection(members: members, statistics: await gossip.statistics())
        guard let cluster = self.cluster else { return response }
        let links = await cluster.status()
        response.links = LinksSection(links, members: members)
        response.replicas = links.replicas.map { ReplicasSection($0) }
        return response
    }
}
