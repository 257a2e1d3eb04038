import TestSupport

@testable import LocalBroker

extension TestCertificates {
    /// The TLS options of a listener that uses these files.
    func options(
        _ clientCertificates: BrokerConfiguration.Listener.TLSOptions.ClientCertificates = .none,
        minimumVersion: BrokerConfiguration.Listener.TLSOptions.Version = .v12
    ) -> BrokerConfiguration.Listener.TLSOptions {
        .init(
            certificateFile: self.certificateFile,
            privateKeyFile: self.keyFile,
            caFile: clientCertificates == .none ? nil : self.caFile,
            clientCertificates: clientCertificates,
            minimumVersion: minimumVersion
        )
    }

    /// Runs a test with a broker that speaks TLS.
    static func runBroker(
        _ configuration: BrokerConfiguration = .test(),
        clientCertificates: BrokerConfiguration.Listener.TLSOptions.ClientCertificates = .none,
        minimumVersion: BrokerConfiguration.Listener.TLSOptions.Version = .v12,
        _ body: (TestCertificates, TestBroker) async throws -> Void
    ) async throws {
        try await Self.run { certificates in
            var configuration = configuration
            configuration.listeners[0].tls = certificates.options(clientCertificates, minimumVersion: minimumVersion)
            try await TestBroker.run(configuration) { try await body(certificates, $0) }
        }
    }
}
