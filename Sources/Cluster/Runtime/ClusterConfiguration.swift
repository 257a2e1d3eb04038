import DunlinClusterCore
package import Logging
package import NIOCore

/// How a node takes part in a cluster.
package struct ClusterConfiguration: Sendable {
    /// This node's name, at most 255 bytes, and its boot epoch, which increases at every start. Both must match those
    /// that gossip announces.
    package var name: String
    package var bootEpoch: UInt64
    /// Where links are accepted; port 0 selects a free one.
    package var bindHost = "0.0.0.0"
    package var linkPort = 7_947
    /// Compression, queue limits and timeouts of the links.
    package var links: LinkConfiguration
    /// How long gossip may take to declare an unresponsive member dead. This is also the longest that a client waits
    /// for an unresponsive node that may have its session.
    package var failureDetectionTimeout = TimeAmount.seconds(11)
    /// How this node's storage is replicated to other nodes.
    package var replicas = ReplicaConfiguration()
    /// The boot epoch of the previous process, if its sessions are not loaded yet. The links then wait for
    /// `ClusterService.beginLinks`.
    package var lastBootEpoch: UInt64?
    package var logger: Logger
    var paging: PagingSettings = PagingSettings()
    /// For a promoted replica, the free space of the disk that it shares with its host.
    var freeDiskBytes: @Sendable () -> Int? = { nil }

    package init(name: String, bootEpoch: UInt64, logger: Logger) {
        self.name = name
        self.bootEpoch = bootEpoch
        self.links = LinkConfiguration(name: name, epoch: bootEpoch)
        self.logger = logger
    }
}

extension ClusterConfiguration {
    /// Returns a copy of this configuration for a node that has the sessions of an earlier process.
    func resuming(after lastBootEpoch: UInt64, batch: UInt64) -> ClusterConfiguration {
        var configuration = self
        configuration.replicas.lastBootEpoch = lastBootEpoch
        configuration.replicas.lastBatch = batch
        return configuration
    }
}

/// Why a node could not take part in a cluster.
package enum ClusterError: Error, Hashable, Sendable, CustomStringConvertible {
    /// The link address is in use, or does not belong to this host.
    case cannotListen(host: String, port: Int, reason: String)
    /// A name must be 1 to 255 bytes long.
    case invalidName(String)

    package var description: String {
        switch self {
        case .cannotListen(let host, let port, let reason):
            "cannot listen for links on \(host):\(port): \(reason)"
        case .invalidName(let name):
            "invalid node name \"\(name)\": it must be 1 to 255 bytes long"
        }
    }
}
