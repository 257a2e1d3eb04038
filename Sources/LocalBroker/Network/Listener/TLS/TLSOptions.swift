extension BrokerConfiguration.Listener {
    /// The listener's certificate and the requirements for client certificates. The files are read at startup, and
    /// again when they change or on `Broker.reload()`. If a reloaded file is invalid, the error is logged and the
    /// previous content stays in use. The same applies to an `InMemoryPEM`.
    public struct TLSOptions: Sendable {
        /// Whether clients need a certificate.
        public enum ClientCertificates: Sendable {
            /// No certificate is asked for.
            case none
            /// A client need not present a certificate, but one that it presents must be valid.
            case optional
            /// A client without a valid certificate is refused in the handshake.
            case required
        }

        /// The lowest version of TLS that is accepted.
        public enum Version: Sendable {
            case v12
            case v13
        }

        /// The broker's certificate and the chain that leads to its CA, in PEM and in any order.
        public var certificateFile: String
        /// The certificate's private key, in PEM, without a passphrase.
        public var privateKeyFile: String
        /// CA certificates in PEM. They verify clients and supply intermediates that `certificateFile` lacks.
        public var caFile: String?
        /// The certificate and its chain in memory. If set, `certificateFile` is ignored.
        public var certificatePEM: InMemoryPEM?
        /// The private key in memory. If set, `privateKeyFile` is ignored.
        public var privateKeyPEM: InMemoryPEM?
        /// The CA certificates in memory. If set, `caFile` is ignored.
        public var caPEM: InMemoryPEM?
        public var clientCertificates: ClientCertificates
        /// Whether the common name of a client's valid certificate is its user name, in place of the one in CONNECT.
        public var userNameFromCertificate: Bool
        public var minimumVersion: Version
        /// Whether a certificate's name is its whole subject, as `openssl x509 -subject -nameopt RFC2253` prints it,
        /// and not the common name alone.
        public var usesWholeSubject = false
        /// Certificate revocation lists, in PEM, or one in DER. Clients with a certificate that is listed are
        /// disconnected.
        public var revocationFile: String?
        /// The most plaintext bytes in a TLS record that the broker sends, from 512 to the default of 16,384. Other
        /// values are clamped to that range. Devices with a small receive buffer need smaller records, which cost more
        /// CPU time.
        public var recordSize: Int = 16_384

        package static let recordSizes: ClosedRange<Int> = 512...16_384

        /// Creates TLS options with the given certificate and private key.
        public init(
            certificateFile: String,
            privateKeyFile: String,
            caFile: String? = nil,
            clientCertificates: ClientCertificates = .none,
            userNameFromCertificate: Bool = false,
            minimumVersion: Version = .v12
        ) {
            self.certificateFile = certificateFile
            self.privateKeyFile = privateKeyFile
            self.caFile = caFile
            self.clientCertificates = clientCertificates
            self.userNameFromCertificate = userNameFromCertificate
            self.minimumVersion = minimumVersion
        }

        /// Creates TLS options with a certificate and private key in memory. Their paths are empty.
        public init(
            certificatePEM: InMemoryPEM,
            privateKeyPEM: InMemoryPEM,
            caPEM: InMemoryPEM? = nil,
            clientCertificates: ClientCertificates = .none
        ) {
            self.init(certificateFile: "", privateKeyFile: "", clientCertificates: clientCertificates)
            self.certificatePEM = certificatePEM
            self.privateKeyPEM = privateKeyPEM
            self.caPEM = caPEM
        }

        package var certificateSource: PEMSource { PEMSource(self.certificatePEM, or: self.certificateFile) }
        package var privateKeySource: PEMSource { PEMSource(self.privateKeyPEM, or: self.privateKeyFile) }
        package var caSource: PEMSource? { PEMSource(self.caPEM, or: self.caFile) }
    }
}
