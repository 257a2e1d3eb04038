import Cluster
public import LocalBroker

extension ClusterNodeConfiguration {
    /// The certificates and the key that secure cluster links, in PEM files or in memory.
    public struct LinkCertificates: Sendable, Hashable {
        /// The node's certificate and its chain.
        public var certificateFile: String
        public var privateKeyFile: String
        /// The CA certificates for verifying other nodes.
        public var authorityFile: String
        /// The certificate and its chain in memory. If set, `certificateFile` is ignored.
        public var certificatePEM: InMemoryPEM?
        /// The private key in memory. If set, `privateKeyFile` is ignored.
        public var privateKeyPEM: InMemoryPEM?
        /// The CA certificates in memory. If set, `authorityFile` is ignored.
        public var authorityPEM: InMemoryPEM?

        public init(certificateFile: String, privateKeyFile: String, authorityFile caFile: String) {
            self.certificateFile = certificateFile
            self.privateKeyFile = privateKeyFile
            self.authorityFile = caFile
        }

        /// Creates link certificates in memory. Their paths are empty.
        public init(certificatePEM: InMemoryPEM, privateKeyPEM: InMemoryPEM, authorityPEM: InMemoryPEM) {
            self.init(certificateFile: "", privateKeyFile: "", authorityFile: "")
            self.certificatePEM = certificatePEM
            self.privateKeyPEM = privateKeyPEM
            self.authorityPEM = authorityPEM
        }

        var sources: LinkCredentials.CertificateFiles {
            LinkCredentials.CertificateFiles(
                certificate: PEMSource(self.certificatePEM, or: self.certificateFile),
                privateKey: PEMSource(self.privateKeyPEM, or: self.privateKeyFile),
                ca: PEMSource(self.authorityPEM, or: self.authorityFile)
            )
        }
    }
}
