import Cluster
import DunlinClusterTypes
import DunlinControl
import Gossip
import LocalBroker
import Logging
import NIOCore
import Support

/// How a node announces itself to the cluster.
extension ClusterNode {
    /// - Returns: nil for a standalone node.
    static func startGossip(
        _ configuration: ClusterNodeConfiguration,
        _ keyRing: KeyRing?,
        _ broker: Broker,
        _ cluster: ClusterService?,
        _ retainedRoom: RetainedRoomExchange,
        onEvent: @escaping @Sendable (MembershipEvent) -> Void
    ) async throws -> GossipNode? {
        guard let port = configuration.gossipPort else { return nil }
        var gossipConfiguration = try configuration.gossipConfiguration(
            name: broker.identity.name,
            port: port,
            keyRing: keyRing,
            tags: Self.tags(configuration, broker, cluster),
            bootEpoch: broker.identity.bootEpoch
        )
        if cluster != nil, let id: DataDirectoryID = broker.directoryID {
            gossipConfiguration.addTagIfItFits(ClusterService.directoryTag, id.description)
        }
        if cluster != nil, let room: String = retainedRoom.initialValue {
            gossipConfiguration.addTagIfItFits(RetainedRoomExchange.tag, room)
        }
        gossipConfiguration.changeKeys = ClusterSecurity(configuration).changeKeys(cluster)
        if case .directory = configuration.broker.storage {
            gossipConfiguration.rememberedMembers = broker.storedMembers
            gossipConfiguration.storeRememberedMembers = { broker.keep(members: $0) }
        }
        gossipConfiguration.prepareListener = { [logger = configuration.logger] in
            try AcceptPause.add(to: $0, leaving: .peers, logger: logger)
        }
        let restrictions = RestrictionAnnouncer(broker)
        let gossip = try await GossipNode.start(gossipConfiguration) { event in
            // The broker must learn of a member's restrictions before a link to that member opens. Unauthenticated
            // clients could otherwise reach the member's topics over the link.
            restrictions.onMembership(event)
            retainedRoom.onMembership(event)
            if configuration.authenticatesLinks, DirectoryService.announcesUsers(event) { broker.onUsersAnnounced() }
            cluster?.onMembership(event)
            onEvent(event)
        }
        cluster?.follow(gossip)
        restrictions.follow(gossip, announced: gossipConfiguration.tags[RestrictionAnnouncer.tag])
        Self.addSystemTopicValues(broker, cluster, gossip)
        let listeners = configuration.broker.listeners.map(\.name)
        broker.addSystemTopics { ClientServers.topics(listeners, members: await gossip.members()) }
        return gossip
    }

    package func addTag(_ name: String, _ value: String) async throws {
        try await self.gossip?.addTag(name, value)
    }

    /// The gossip tags, which include the ports on which this node accepts clients and links.
    private static func tags(
        _ configuration: ClusterNodeConfiguration,
        _ broker: Broker,
        _ cluster: ClusterService?
    ) -> [String: String] {
        var tags = ["role": "dunlin", "version": BrokerVersion.current]
        if let cluster { tags[ClusterService.linkTag] = "\(cluster.linkPort)" }
        if broker.directory.read({ $0.userCount > 0 }) { tags[DirectoryService.usersTag] = "1" }
        if !broker.restrictions.isEmpty { tags[RestrictionAnnouncer.tag] = broker.restrictions.text }
        if let cluster { tags.merge(cluster.replicaTags) { $1 } }
        for listener in configuration.broker.listeners {
            tags[listener.name] = broker.address(ofListener: listener.name)?.port.map { "\($0)" }
        }
        return tags
    }

    private static func addSystemTopicValues(
        _ broker: Broker,
        _ cluster: ClusterService?,
        _ gossip: GossipNode
    ) {
        broker.addSystemTopicValues {
            GossipSection.systemTopicValues(members: await gossip.members(), statistics: await gossip.statistics())
        }
        guard let cluster else { return }
        broker.addSystemTopicValues {
            let status = await cluster.status()
            let replicas = status.replicas.map(ReplicasSection.systemTopicValues) ?? []
            return LinksSection.systemTopicValues(status.totals) + replicas
        }
    }
}
