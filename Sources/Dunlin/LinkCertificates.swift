import Cluster
public import LocalBroker

extension ClusterNodeConfiguration {
    /// The certificates and the key that secure cluster links, in PEM files or in memory.
    public struct LinkCertificates: Sendable, Hashable {
        /// The node's certificate and its chain.
        public var certificateFile: String
        public var privateKeyFile: String
        /// The CA certificates for verifying other nodes.
        public var caFile: String
        /// The certificate and its chain in memory. If set, `certificateFile` is ignored.
        public var certificatePEM: InMemoryPEM?
        /// The private key in memory. If set, `privateKeyFile` is ignored.
        public var privateKeyPEM: InMemoryPEM?
        /// The CA certificates in memory. If set, `caFile` is ignored.
        public var caPEM: InMemoryPEM?

        /// Creates link certificates from the paths of PEM files.
        public init(certificateFile: String, privateKeyFile: String, caFile: String) {
            self.certificateFile = certificateFile
            self.privateKeyFile = privateKeyFile
            self.caFile = caFile
        }

        /// Creates link certificates in memory. Their paths are empty.
        public init(certificatePEM: InMemoryPEM, privateKeyPEM: InMemoryPEM, caPEM: InMemoryPEM) {
            self.init(certificateFile: "", privateKeyFile: "", caFile: "")
            self.certificatePEM = certificatePEM
            self.privateKeyPEM = privateKeyPEM
            self.caPEM = caPEM
        }

        var sources: LinkCredentials.CertificateFiles {
            LinkCredentials.CertificateFiles(
                certificate: PEMSource(self.certificatePEM, or: self.certificateFile),
                privateKey: PEMSource(self.privateKeyPEM, or: self.privateKeyFile),
                ca: PEMSource(self.caPEM, or: self.caFile)
            )
        }
    }
}
