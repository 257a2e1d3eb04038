import DunlinClusterCore
import LocalBroker
import NIOCore

/// Makes brokers for the sessions of dead nodes.
protocol StandInMaker: Sendable {
    /// Runs all tasks that stand-ins need; nil for the system's.
    var executor: (any TaskExecutor)? { get }
    /// Nil unless replicas are kept in something other than a directory or memory.
    var replicaStorage: StoredCopy.StorageFactory? { get }

    /// - Parameters:
    ///   - copy: what the dead node had stored.
    ///   - willsHeldSeconds: how much later wills are due; 0 if the node is proven dead.
    func make(_ copy: StoredCopy, willsHeldSeconds: UInt32) async throws -> StandIn
}

/// Makes them in this process, each with a thread and a port of its own.
struct LocalStandInMaker: StandInMaker {
    /// This process's own node.
    let host: Broker
    let configuration: ClusterConfiguration
    let executor: (any TaskExecutor)? = nil
    let replicaStorage: StoredCopy.StorageFactory? = nil

    func make(_ copy: StoredCopy, willsHeldSeconds: UInt32) async throws -> StandIn {
        let host = self.host
        let now = try await host.linkLoop.submit { host.nowMilliseconds }.get()
        let broker = try await host.makeStandIn(
            name: StandIn.name(of: copy.head.process, at: self.configuration.name),
            storage: copy.storage,
            nowMilliseconds: now.shifted(by: -copy.head.shift),
            willsHeldSeconds: willsHeldSeconds,
            epoch: copy.head.epoch,
            freed: copy.freed,
            batch: copy.head.position.batch,
            turn: copy.turn,
            lastContact: copy.lastContact
        )
        var configuration = StandIn.configuration(of: broker.identity, from: self.configuration)
        configuration.freeDiskBytes = { host.freeDiskBytes }
        do {
            let cluster = try await ClusterService.start(
                broker: broker,
                configuration: configuration,
                sharedRetained: host.retained
            )
            return StandIn(copy, broker: broker, cluster: cluster, isOwnerDead: willsHeldSeconds == 0)
        } catch {
            await broker.stopAndRelease()
            throw error
        }
    }
}

extension StandIn {
    /// The links' settings are its host's.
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
