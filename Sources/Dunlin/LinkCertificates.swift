extension ClusterNodeConfiguration {
    /// The PEM files that secure cluster links with certificates.
    public struct LinkCertificates: Sendable, Hashable {
        /// The node's certificate and its chain.
        public var certificateFile: String
        public var privateKeyFile: String
        /// The CA certificates for verifying other nodes.
        public var authorityFile: String

        public init(certificateFile: String, privateKeyFile: String, authorityFile caFile: String) {
            self.certificateFile = certificateFile
            self.privateKeyFile = privateKeyFile
            self.authorityFile = caFile
        }
    }
}
