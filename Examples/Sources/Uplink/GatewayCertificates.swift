import Dunlin

/// Secures a gateway's listener, cluster links and bridges with certificates from a secret store instead of files.
struct GatewayCertificates {
    typealias SecretStore = (_ name: String) async throws -> [UInt8]

    /// The certificate and its key are one secret, so that a renewal replaces both at once.
    private let identity: InMemoryPEM
    private let deviceCA: InMemoryPEM
    private let gatewayCA: InMemoryPEM
    private let headquartersCA: InMemoryPEM

    init(from secret: SecretStore) async throws {
        self.identity = InMemoryPEM(try await secret("gateway-identity"))
        self.deviceCA = InMemoryPEM(try await secret("device-ca"))
        self.gatewayCA = InMemoryPEM(try await secret("gateway-ca"))
        self.headquartersCA = InMemoryPEM(try await secret("headquarters-ca"))
    }

    func secure(_ configuration: inout ClusterNodeConfiguration) {
        let tls = BrokerConfiguration.Listener.TLSOptions(
            certificatePEM: self.identity,
            privateKeyPEM: self.identity,
            caPEM: self.deviceCA,
            clientCertificates: .required
        )
        configuration.broker.listeners = [.init(name: "mqtts", host: "0.0.0.0", port: 8883, tls: tls)]
        configuration.linkCertificates = .init(
            certificatePEM: self.identity,
            privateKeyPEM: self.identity,
            caPEM: self.gatewayCA
        )
        for index in configuration.bridges.indices {
            configuration.bridges[index].caPEM = self.headquartersCA
            configuration.bridges[index].certificatePEM = self.identity
            configuration.bridges[index].privateKeyPEM = self.identity
        }
    }

    /// Renews the gateway's certificate. Open connections are not interrupted.
    func renew(from secret: SecretStore, on node: ClusterNode) async throws {
        self.identity.replace(with: try await secret("gateway-identity"))
        await node.broker.reload()
    }
}
