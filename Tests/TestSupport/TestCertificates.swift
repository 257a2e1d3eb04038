package import Crypto
import Foundation
package import NIOSSL
import SwiftASN1
package import X509

/// A certificate authority and the certificates that it has signed, as files for one test.
package struct TestCertificates {
    package let directory: String
    package let ca: Signed

    package init(directory: String, ca: Signed) {
        self.directory = directory
        self.ca = ca
    }

    /// A certificate and its key.
    package struct Signed {
        package var certificate: Certificate
        package var key: P256.Signing.PrivateKey

        package var certificatePEM: String { get throws { try self.certificate.serializeAsPEM().pemString } }
        package var keyPEM: String { self.key.pemRepresentation }

        package func source() throws -> (NIOSSLCertificateSource, NIOSSLPrivateKeySource) {
            (
                .certificate(try NIOSSLCertificate(bytes: Array(self.certificatePEM.utf8), format: .pem)),
                .privateKey(try NIOSSLPrivateKey(bytes: Array(self.keyPEM.utf8), format: .pem))
            )
        }
    }

    /// Runs `body` with a new CA and a server certificate for `localhost`, and then removes their files.
    package static func run(_ body: (TestCertificates) async throws -> Void) async throws {
        try await TemporaryDirectory.with { directory in
            let certificates = TestCertificates(directory: directory, ca: try Self.makeCA("authority"))
            try certificates.write(certificates.ca.certificatePEM, to: "ca.pem")
            try certificates.install(certificates.sign("localhost"))
            try await body(certificates)
        }
    }

    package var certificateFile: String { self.directory + "/cert.pem" }
    package var keyFile: String { self.directory + "/key.pem" }
    package var caFile: String { self.directory + "/ca.pem" }

    package func path(_ name: String) -> String { self.directory + "/" + name }

    package func write(_ text: String, to name: String) throws {
        try Data(text.utf8).write(to: URL(fileURLWithPath: self.path(name)), options: .atomic)
    }

    /// Writes a server certificate and its key to `certificateFile` and `keyFile`.
    package func install(_ signed: Signed) throws {
        try self.write(signed.keyPEM, to: "key.pem")
        try self.write(signed.certificatePEM, to: "cert.pem")
    }

    package static func makeCA(_ name: String) throws -> Signed {
        let key = P256.Signing.PrivateKey()
        let subject = try DistinguishedName { CommonName(name) }
        let certificate = try Self.make(subject, key, issuer: subject, issuerKey: key, isCA: true, daysLeft: 10)
        return Signed(certificate: certificate, key: key)
    }

    /// Signs a new certificate with this common name, or without one if `name` is nil.
    package func sign(_ name: String?, daysLeft: Double = 10) throws -> Signed {
        try self.sign(subject: DistinguishedName { if let name { CommonName(name) } }, daysLeft: daysLeft)
    }

    package func sign(subject: DistinguishedName, daysLeft: Double = 10) throws -> Signed {
        let key = P256.Signing.PrivateKey()
        let certificate = try Self.make(
            subject,
            key,
            issuer: self.ca.certificate.subject,
            issuerKey: self.ca.key,
            isCA: false,
            daysLeft: daysLeft
        )
        return Signed(certificate: certificate, key: key)
    }

    private static func make(
        _ subject: DistinguishedName,
        _ key: P256.Signing.PrivateKey,
        issuer: DistinguishedName,
        issuerKey: P256.Signing.PrivateKey,
        isCA: Bool,
        daysLeft: Double
    ) throws -> Certificate {
        let end = Date() + daysLeft * 86_400
        return try Certificate(
            version: .v3,
            serialNumber: .init(),
            publicKey: .init(key.publicKey),
            notValidBefore: end - 20 * 86_400,
            notValidAfter: end,
            issuer: issuer,
            subject: subject,
            signatureAlgorithm: .ecdsaWithSHA256,
            extensions: Certificate.Extensions {
                Critical(
                    isCA
                        ? BasicConstraints.isCertificateAuthority(maxPathLength: nil) : .notCertificateAuthority
                )
                SubjectAlternativeNames([.dnsName("localhost")])
            },
            issuerPrivateKey: .init(issuerKey)
        )
    }
}
