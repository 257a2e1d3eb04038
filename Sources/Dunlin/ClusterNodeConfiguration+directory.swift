import DunlinControl
import LocalBroker

extension ClusterNodeConfiguration {
    var directorySupport: DirectorySupport {
        let hasStorage: Bool = if case .none = self.broker.storage { false } else { true }
        return DirectorySupport(
            hasStorage: hasStorage,
            isSecured: self.gossipPort == nil || (self.hasLinks && self.authenticatesLinks),
            enforcesUsers: self.broker.access.usesDirectory
        )
    }

    func validateDirectory() throws(ClusterNodeError) {
        let support: DirectorySupport = self.directorySupport
        guard support.enforcesUsers else { return }
        guard support.hasStorage else {
            throw ClusterNodeError(.invalidConfiguration, "usesDirectory requires storage; set broker.storage")
        }
        guard support.isSecured else {
            throw ClusterNodeError(
                .invalidConfiguration,
                """
                usesDirectory requires authenticated links; set linkPort and one of clusterSecret, clusterKeyFile \
                and linkCertificates, or set gossipPort to nil
                """
            )
        }
    }
}
