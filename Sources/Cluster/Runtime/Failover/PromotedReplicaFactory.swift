import DunlinClusterCore
import LocalBroker
import NIOCore

protocol PromotedReplicaFactory: Sendable {
    /// Runs all tasks of the promoted replicas; nil for the default executor.
    var executor: (any TaskExecutor)? { get }
    /// Nil unless replicas are kept in something other than a directory or memory.
    var replicaStorage: StoredReplica.StorageFactory? { get }

    /// - Parameters:
    ///   - replica: the replica of the failed node's storage.
    ///   - willsHeldSeconds: how long wills are postponed; 0 if the node is proven dead.
    func make(_ replica: StoredReplica, willsHeldSeconds: UInt32) async throws -> PromotedReplica
}

/// Creates promoted replicas in this process, each with its own thread and link port.
struct LocalPromotedReplicaFactory: PromotedReplicaFactory {
    /// This process's own node.
    let host: Broker
    let configuration: ClusterConfiguration
    let executor: (any TaskExecutor)? = nil
    let replicaStorage: StoredReplica.StorageFactory? = nil

    func make(_ replica: StoredReplica, willsHeldSeconds: UInt32) async throws -> PromotedReplica {
        let host = self.host
        let now = try await host.linkLoop.submit { host.nowMilliseconds }.get()
        let broker = try await host.makePromotedReplica(
            name: PromotedReplica.name(of: replica.header.process, at: self.configuration.name),
            storage: replica.storage,
            nowMilliseconds: now.shifted(by: -replica.header.shift),
            willsHeldSeconds: willsHeldSeconds,
            epoch: replica.header.epoch,
            freed: replica.freed,
            batch: replica.header.position.batch,
            rank: replica.rank,
            lastContact: replica.lastContact
        )
        var configuration = PromotedReplica.configuration(of: broker.identity, from: self.configuration)
        configuration.freeDiskBytes = { host.freeDiskBytes }
        do {
            let cluster = try await ClusterService.start(
                broker: broker,
                configuration: configuration,
                sharedRetained: host.retained
            )
            return PromotedReplica(replica, broker: broker, cluster: cluster, isPrimaryDead: willsHeldSeconds == 0)
        } catch {
            await broker.stopAndRelease()
            throw error
        }
    }
}

extension PromotedReplica {
    /// A promoted replica uses its host's link settings.
    static func configuration(of identity: BrokerIdentity, from host: ClusterConfiguration) -> ClusterConfiguration {
        var configuration = host
        configuration.name = identity.name
        configuration.bootEpoch = identity.bootEpoch
        configuration.linkPort = 0
        configuration.links.name = identity.name
        configuration.links.epoch = identity.bootEpoch
        configuration.replicas = ReplicaConfiguration()
        configuration.lastBootEpoch = nil
        return configuration
    }
}
