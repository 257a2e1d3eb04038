import Cluster
import DunlinClusterCore
package import Gossip
import LocalBroker
import NIOCore
import Support

/// Derives the configurations of a node's broker, cluster links and gossip.
extension ClusterNodeConfiguration {
    /// Without `clusterHost`, the node listens on all of the host's IPv4 and IPv6 addresses.
    package var linkHost: String { self.clusterHost ?? Self.anyAddress }

    /// Without `clusterHost`, gossip listens on IPv6 too only if the settings need that. A node could otherwise detect and
    /// advertise an IPv6 address that its peers cannot reach.
    package var gossipHost: String { self.clusterHost ?? (self.needsIPv6 ? Self.anyAddress : "0.0.0.0") }

    private var needsIPv6: Bool {
        func isIPv6(_ address: String) -> Bool { HostPort(argument: address)?.host.contains(":") == true }
        guard let advertise else { return !self.join.isEmpty && self.join.allSatisfy(isIPv6) }
        let isFixed = HostPort(argument: advertise).flatMap { try? SocketAddress(ipAddress: $0.host, port: 0) } != nil
        return isIPv6(advertise) || isFixed && self.join.contains(where: isIPv6)
    }

    /// The wildcard address: `::`, or `0.0.0.0` if `::` does not resolve because the host has no IPv6, as in many
    /// containers.
    package static let anyAddress =
        (try? SocketAddress.makeAddressResolvingHost("::", port: 0)) == nil ? "0.0.0.0" : "::"

    /// Whether the node takes part in exchanging messages.
    var hasLinks: Bool { self.gossipPort != nil && self.linkPort != nil }

    /// The path of the data directory as configured; nil if there is none.
    var dataPath: String? {
        if case .directory(let path) = self.broker.storage { path } else { nil }
    }

    var replicaCount: Int { self.replicas ?? self.defaultReplicaCount }

    /// A node with neither a data directory nor seeds is usually alone, so it defaults to no replicas. This saves the
    /// cost of the memory storage that replication would need.
    private var defaultReplicaCount: Int {
        guard self.hasLinks else { return 0 }
        switch self.broker.storage {
        case .directory: return 1
        case .none: return self.join.isEmpty ? 0 : 1
        case .custom: return 0
        }
    }

    /// Whether another node may have adopted the stored sessions. If so, they are loaded only after the peers have been
    /// asked.
    func checksFailoverAtStartup(of broker: Broker) -> Bool { self.replicaCount > 0 && broker.hadReplicas }

    var replicaConfiguration: ReplicaConfiguration {
        var replicas = ReplicaConfiguration(
            count: self.replicaCount,
            withoutReplica: .init(self.withoutReplica),
            zone: self.zone,
            hasStorage: self.dataPath != nil,
            directory: self.dataPath.map { "\($0)/copies" }
        )
        replicas.isAutomatic = self.replicas == nil && self.replicaCount > 0 && self.withoutReplica == .degrade
        return replicas
    }

    /// The broker's settings. A node with replicas but no data directory uses memory storage, so that there is
    /// something to replicate.
    ///
    /// - Parameter defaultName: the name if neither the settings nor the data directory have one.
    func brokerConfiguration(defaultName: String) -> BrokerConfiguration {
        var broker = self.broker
        broker.name = self.name
        broker.defaultName = defaultName
        broker.bridgePolicies = self.bridgePolicies
        if self.replicaCount > 0, case .none = broker.storage {
            broker.storage = .custom(MemoryStorage.forReplication())
            broker.showsStorage = false
        }
        return broker
    }

    var gossipTiming: GossipProfile {
        switch self.gossipProfile {
        case .lan: .lan
        case .wan: .wan
        case .local: .local
        }
    }

    func clusterConfiguration(port: Int, of broker: Broker, _ credentials: LinkCredentials) -> ClusterConfiguration {
        var configuration = ClusterConfiguration(
            name: broker.identity.name,
            bootEpoch: broker.identity.bootEpoch,
            logger: self.linkLogger
        )
        if self.checksFailoverAtStartup(of: broker) { configuration.lastBootEpoch = broker.lastBootEpoch }
        configuration.bindHost = self.linkHost
        configuration.linkPort = port
        configuration.links.credentials = credentials
        configuration.failureDetectionTimeout = self.gossipTiming.failureDetectionTimeout
        configuration.replicas = self.replicaConfiguration
        // Every message that clients may publish must fit through the links, with its header.
        let frameBytesMax = max(configuration.links.frameBytesMax, self.broker.maximumPacketSize + 64 * 1024)
        configuration.links.frameBytesMax = frameBytesMax
        configuration.links.sender.recordBytesMax = frameBytesMax
        configuration.links.sender.bytesMax = max(configuration.links.sender.bytesMax, 2 * frameBytesMax)
        configuration.links.compressionLevel = self.linkCompression.map(Int32.init)
        return configuration
    }

    /// - Throws: `ClusterNodeError` if an address in `join` or `advertise` is invalid.
    package func gossipConfiguration(
        name: String,
        port: Int,
        keyRing: KeyRing?,
        tags: [String: String],
        bootEpoch: UInt64
    ) throws -> GossipConfiguration {
        GossipConfiguration(
            name: name,
            bindAddress: self.gossipHost,
            port: port,
            advertise: try self.advertise.map {
                let address = try Self.address($0, of: "advertise")
                return .init(host: address.host, port: address.port)
            },
            seeds: try self.join.map {
                let address = try Self.address($0, of: "join")
                return .init(host: address.host, port: address.port ?? GossipConfiguration.defaultPort)
            },
            tags: tags,
            profile: self.gossipTiming,
            bootEpoch: bootEpoch,
            packetBytesMax: self.gossipPacketBytes,
            compresses: self.compressesGossip,
            keyRing: keyRing,
            label: self.gossipLabel ?? "",
            logger: self.gossipLogger
        )
    }

    private static func address(_ text: String, of setting: String) throws -> HostPort {
        guard let address = HostPort(argument: text) else {
            throw ClusterNodeError(
                .invalidConfiguration,
                "invalid \(setting) '\(text.logged)'; expected \(HostPort.valid)"
            )
        }
        return address
    }
}

extension WithoutReplica {
    fileprivate init(_ choice: ClusterNodeConfiguration.WithoutReplica) {
        switch choice {
        case .degrade: self = .degrade
        case .wait: self = .wait
        case .reject: self = .reject
        }
    }
}
