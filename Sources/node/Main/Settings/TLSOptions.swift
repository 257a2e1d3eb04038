import ArgumentParser
import Dunlin
import DunlinAdminCommands
import DunlinClientCommands

/// The certificates for all listeners with TLS.
struct TLSOptions: OptionsWithTraits {
    static let traits: SettingTraits = SettingTraits(
        CodingKeys.self,
        sameOnAllNodes: [.tlsClientCertificates, .tlsUserName, .tlsWholeSubject, .tlsMinVersion, .tlsRecordSize]
    )

    @Option(help: ArgumentHelp("Server certificate chain (PEM). Enables TLS.", valueName: "file"))
    var tlsCert: FilePath?

    @Option(help: ArgumentHelp("Private key for --tls-cert (PEM).", valueName: "file"))
    var tlsKey: FilePath?

    @Option(
        help: ArgumentHelp(
            "CA certificates for verifying clients and completing the server chain (PEM).",
            valueName: "file"
        )
    )
    var tlsCa: FilePath?

    @Option(help: ArgumentHelp("Whether TLS clients must present a certificate.", valueName: "which"))
    var tlsClientCertificates = ClientCertificates.none

    @Flag(inversion: .prefixedNo, help: "Use the client certificate's common name as the user name.")
    var tlsUserName = false

    @Flag(
        inversion: .prefixedNo,
        help: "With --tls-user-name, use the certificate's full subject instead of its common name."
    )
    var tlsWholeSubject = false

    @Option(help: ArgumentHelp("Revocation lists for client certificates (PEM or DER).", valueName: "file"))
    var tlsCrl: FilePath?

    @Option(help: ArgumentHelp("Minimum TLS version.", valueName: "version"))
    var tlsMinVersion = TLSVersion.v12

    @Option(
        help: ArgumentHelp("Maximum size of a TLS record sent to clients. (default: 16384)", valueName: "bytes"),
        transform: Number.bytes(BrokerConfiguration.Listener.TLSOptions.recordSizes)
    )
    var tlsRecordSize: Int = BrokerConfiguration.Listener.TLSOptions.recordSizes.upperBound

    /// The broker's TLS options; nil without a certificate.
    var listenerOptions: BrokerConfiguration.Listener.TLSOptions? {
        guard let certificate = self.tlsCert, let key = self.tlsKey else { return nil }
        var options = BrokerConfiguration.Listener.TLSOptions(
            certificateFile: certificate.path,
            privateKeyFile: key.path,
            caFile: self.tlsCa?.path,
            clientCertificates: self.tlsClientCertificates.policy,
            userNameFromCertificate: self.tlsUserName,
            minimumVersion: self.tlsMinVersion.version
        )
        options.usesWholeSubject = self.tlsWholeSubject
        options.revocationFile = self.tlsCrl?.path
        options.recordSize = self.tlsRecordSize
        return options
    }

    /// Settings that contradict each other.
    var conflicts: [String] {
        if self.tlsCert != nil, self.tlsKey == nil { return ["tls-cert needs tls-key, the private key file"] }
        if self.tlsKey != nil, self.tlsCert == nil { return ["tls-key needs tls-cert, the certificate file"] }
        guard self.tlsCert != nil else {
            return self.dependents.map { "\($0) has no effect without TLS: set tls-cert and tls-key too" }
        }
        var conflicts: [String] = []
        if self.tlsClientCertificates != .none, self.tlsCa == nil {
            conflicts.append("tls-client-certificates needs tls-ca, the CA certificates for verifying clients")
        }
        if self.tlsUserName, self.tlsClientCertificates == .none {
            conflicts.append("tls-user-name needs tls-client-certificates set to optional or required")
        }
        if self.tlsCrl != nil, self.tlsClientCertificates == .none {
            conflicts.append("tls-crl needs tls-client-certificates set to optional or required")
        }
        if self.tlsWholeSubject, !self.tlsUserName { conflicts.append("tls-whole-subject needs tls-user-name") }
        return conflicts
    }

    /// The settings that matter only with TLS.
    var dependents: [String] {
        let settings = [
            ("tls-ca", self.tlsCa != nil), ("tls-client-certificates", self.tlsClientCertificates != .none),
            ("tls-user-name", self.tlsUserName), ("tls-min-version", self.tlsMinVersion != .v12),
            ("tls-whole-subject", self.tlsWholeSubject), ("tls-crl", self.tlsCrl != nil),
        ]
        return settings.filter(\.1).map(\.0)
    }

    /// Whether certificates identify clients.
    var namesClients: Bool { self.listenerOptions != nil && self.tlsUserName && self.tlsClientCertificates != .none }
}

/// The value of `--tls-client-certificates`.
enum ClientCertificates: String, SettingValue, CaseIterable {
    case none
    case optional
    case required

    var policy: BrokerConfiguration.Listener.TLSOptions.ClientCertificates {
        switch self {
        case .none: .none
        case .optional: .optional
        case .required: .required
        }
    }
}

/// The value of `--tls-min-version`.
enum TLSVersion: String, SettingValue, CaseIterable {
    case v12 = "1.2"
    case v13 = "1.3"

    var version: BrokerConfiguration.Listener.TLSOptions.Version {
        switch self {
        case .v12: .v12
        case .v13: .v13
        }
    }
}
