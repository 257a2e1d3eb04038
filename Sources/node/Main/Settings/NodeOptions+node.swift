import Dunlin
import DunlinClientCommands
import DunlinControl
import Support

extension NodeOptions {
    /// The node's configuration according to these settings.
    var configuration: ClusterNodeConfiguration {
        var node = ClusterNodeConfiguration(join: self.cluster.join.map(\.text))
        node.broker = self.brokerConfiguration
        node.name = self.cluster.name
        node.bindHost = self.addresses.bind?.host
        node.clientHost = self.clientHost
        node.advertise = self.addresses.advertise?.text
        node.gossipPort = self.addresses.gossipPort.value
        node.linkPort = self.addresses.linkPort.value
        node.clusterKeyFile = self.cluster.clusterKeyFile?.path
        node.clusterSecret = self.cluster.clusterSecret?.text
        node.linkCertificates = self.cluster.linkCertificates
        node.allowsUnprotectedCluster = self.cluster.unprotectedCluster
        node.gossipLabel = self.cluster.gossipLabel
        node.gossipProfile = self.cluster.gossipProfile
        node.gossipPacketBytes = self.cluster.gossipMtu
        node.compressesGossip = self.cluster.gossipCompress
        node.linkCompression = self.cluster.linkCompression.value
        node.drain = .seconds(self.cluster.drainTime)
        node.drainNotice = .seconds(self.cluster.drainNotice)
        node.virtualAddress = self.addresses.virtualAddress?.description
        node.replicas = self.replicas.replicas
        node.withoutReplica = self.replicas.withoutReplica
        node.broker.failoverWillDelay = self.replicas.failoverWillDelay.seconds.map { .seconds($0) }
        node.failoverReplayFilters = self.replicas.failoverReplay.map(\.text)
        node.failoverReplay = .seconds(self.replicas.failoverReplayTime)
        node.failoverReplayBytes = self.replicas.failoverReplayBytes
        node.zone = self.replicas.zone
        return node
    }
}
