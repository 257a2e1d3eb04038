package import Cluster
package import Gossip
package import LocalBroker

/// Collects the node's state from its parts.
package struct StatusCollector: Sendable {
    package let identity: IdentityQuestion.Answer
    /// The boot epoch at startup. Gossip may have raised it since.
    package let bootEpoch: UInt64
    package let broker: Broker
    package let cluster: ClusterService?
    package let ring: GossipNode?
    package let bridges: @Sendable () async -> [BridgesQuestion.Item]
    /// Adds what only the owner of these parts knows.
    private let complete: @Sendable (inout StatusQuestion.Answer) -> Void

    package init(
        identity: IdentityQuestion.Answer,
        bootEpoch: UInt64,
        broker: Broker,
        cluster: ClusterService? = nil,
        ring: GossipNode? = nil,
        bridges: @escaping @Sendable () async -> [BridgesQuestion.Item] = { [] },
        complete: @escaping @Sendable (inout StatusQuestion.Answer) -> Void = { _ in }
    ) {
        self.identity = identity
        self.bootEpoch = bootEpoch
        self.broker = broker
        self.cluster = cluster
        self.ring = ring
        self.bridges = bridges
        self.complete = complete
    }

    /// Whether a mismatched key or certificate excludes the node from its cluster. Does not wait for a shard.
    package static func isRejected(ring: GossipNode?, cluster: ClusterService?) async -> Bool {
        if cluster?.isRejected == true { return true }
        return await ring?.isRejected() ?? false
    }

    package func answer() async throws -> StatusQuestion.Answer {
        var answer = try await self.collect()
        self.complete(&answer)
        return answer
    }

    private func collect() async throws -> StatusQuestion.Answer {
        let status = try await self.broker.status()
        let members = await self.ring?.members() ?? []
        let expiry = self.broker.certificateExpirySeconds
        var answer = StatusQuestion.Answer(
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
        answer.node.isRejected = await Self.isRejected(ring: self.ring, cluster: self.cluster)
        answer.storage = self.broker.storageStatus.map { StorageSection($0) }
        if answer.storage != nil, let written = self.broker.writtenBytes {
            answer.storage?.writtenBytes = written.total
            answer.storage?.writtenBytesPerDay = written.perDay
        }
        let bridges: [BridgesQuestion.Item] = await self.bridges()
        answer.bridges = bridges.isEmpty ? nil : bridges.map(\.published)
        guard let ring = self.ring else { return answer }
        answer.gossip = GossipSection(members: members, statistics: await ring.statistics())
        guard let cluster = self.cluster else { return answer }
        let links = await cluster.status()
        answer.links = LinksSection(links, members: members)
        answer.replicas = links.replicas.map { ReplicasSection($0) }
        return answer
    }
}
