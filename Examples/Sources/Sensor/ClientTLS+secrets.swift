import DunlinClient

extension ClientTLS {
    /// The settings for mutual TLS, from a secret store instead of files.
    static func fromSecrets(_ secret: (_ name: String) async throws -> String) async throws -> ClientTLS {
        var tls = ClientTLS()
        tls.trustPEM = InMemoryPEM(try await secret("plant-ca"))
        tls.certificatePEM = InMemoryPEM(try await secret("sensor-certificate"))
        tls.privateKeyPEM = InMemoryPEM(try await secret("sensor-key"))
        return tls
    }
}
