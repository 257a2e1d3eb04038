import Crypto
import Foundation
import NIOSSL
import TestSupport
import Testing
import X509

@testable import DunlinAuth
@testable import DunlinFiles
@testable import LocalBroker

@Suite("PEM files")
struct PEMFileTests {
    private static let block = "-----BEGIN A B-----\nAAEC\n-----END A B-----\n"

    @Test(
        "a PEM block is read despite surrounding text, indentation, unusual line breaks or an adjacent block",
        arguments: [
            "Bag Attributes\n  name: x\n\(block)\ntext\n", "\n\n  -----BEGIN A B-----\n  AAEC\n  -----END A B-----",
            "-----BEGIN A B-----AAEC-----END A B-----", #"-----BEGIN A B-----\nAA\nEC\n-----END A B-----\n"#,
            "-----BEGIN A B-----\r\nAA\r\n\r\nEC\r\n-----END A B-----\r\n",
        ]
    )
    func forms(text: String) throws {
        let file = PEMFile(text + text)
        #expect(file.labels == "A B")
        #expect(try file.blocks.map { try $0.text() } == [Self.block, Self.block])
    }

    @Test("a PEM block with long lines is rewrapped at 64 characters")
    func longLine() throws {
        let digits = String(repeating: "AAEC", count: 40)
        let text = try #require(PEMFile("-----BEGIN A-----\n\(digits)\n-----END A-----").blocks.first).text()
        #expect(text.split(separator: "\n").map(\.count) == [17, 64, 64, 32, 15])
    }

    @Test(
        "a truncated or corrupt PEM block is reported with its line, and the other blocks are still read",
        arguments: [
            "-----BEGIN A-----\nAAEC\n", "-----BEGIN A-----\nAAEC\n-----END B-----\n",
            "-----BEGIN A-----\nA*EC\n-----END A-----\n",
            "-----BEGIN A-----\n-----END A-----\n", "-----BEGIN A----\nAAEC\n-----END A-----\n", "-----BEGIN A\n",
        ]
    )
    func corrupt(text: String) throws {
        let file = PEMFile("x\n\(Self.block)\(text)\(Self.block)")
        #expect(file.blocks.map(\.label) == ["A B", "A", "A B"])
        #expect { try file.blocks[1].text() } throws: { ($0 as? AccessFileError)?.line == 5 }
        #expect(try file.blocks[2].text() == Self.block)
    }

    @Test("if a PEM key's BEGIN line is malformed, no key data appears in the list of the file's block labels")
    func secret() {
        let file = PEMFile("-----BEGIN PRIVATE KEY----\nMIGHAgEAMBMG\n-----END PRIVATE KEY-----\n")
        #expect(file.labels == "PRIVATE KEY")
    }

    // MARK: Certificates and their keys

    private static func identity(_ files: TestFiles, _ certificates: String, _ keys: String) throws -> [String?] {
        try TLSFiles.identity(
            certificate: .file(files.write("cert", certificates)),
            privateKey: .file(files.write("key", keys)),
            what: "certificate"
        ).chain.map(PeerCertificate.commonName)
    }

    /// Returns the curve and the private key in the RFC 5915 format, as `openssl ecparam -genkey` and `openssl ec`
    /// write them.
    private static func openSSLForm(_ signed: TestCertificates.Signed) -> String {
        let head: [UInt8] = [0x30, 0x77, 2, 1, 1, 4, 32]
        let curve: [UInt8] = [6, 8, 0x2A, 0x86, 0x48, 0xCE, 0x3D, 3, 1, 7]
        let middle: [UInt8] = [0xA0, 10] + curve + [0xA1, 0x44, 3, 0x42, 0]
        let key = head + signed.key.rawRepresentation + middle + signed.key.publicKey.x963Representation
        func block(_ label: String, _ bytes: [UInt8]) -> String {
            "-----BEGIN \(label)-----\n\(Data(bytes).base64EncodedString())\n-----END \(label)-----\n"
        }
        return block("EC PARAMETERS", curve) + block("EC PRIVATE KEY", key)
    }

    @Test("a loaded TLS chain starts with the certificate that matches the private key, wherever it is in the file")
    func chain() async throws {
        try await TestCertificates.run { certificates in
            let files = TestFiles(directory: certificates.directory + "/")
            let (own, other) = (try certificates.sign("own"), try TestCertificates.makeCA("other"))
            let (ownPEM, otherPEM) = (try own.certificatePEM + "\n", try other.certificatePEM + "\n")
            let ca = try certificates.ca.certificatePEM + "\n"
            for order in [ownPEM + ca, ca + ownPEM, ownPEM + ownPEM + ca] {
                #expect(try Self.identity(files, order, own.keyPEM) == ["own", "authority"])
            }
            #expect(
                try Self.identity(files, otherPEM + ca + ownPEM, own.keyPEM) == ["own", "authority", "other"]
            )
        }
    }

    @Test(
        "a TLS private key is loaded even if it is in OpenSSL format or shares a file with other keys or certificates"
    )
    func keys() async throws {
        try await TestCertificates.run { certificates in
            let files = TestFiles(directory: certificates.directory + "/")
            let own = try certificates.sign("own")
            let certificate = try own.certificatePEM + "\n"
            let others = certificates.ca.keyPEM + "\n" + own.keyPEM + "\n"
            let both = Self.openSSLForm(own) + certificate
            #expect(try Self.identity(files, certificate, others) == ["own"])
            #expect(try Self.identity(files, certificate, Self.openSSLForm(own)) == ["own"])
            #expect(try Self.identity(files, both, both) == ["own"])
        }
    }

    static let wrongKeys = [
        ("-----BEGIN ENCRYPTED PRIVATE KEY-----\nAAEC\n-----END ENCRYPTED PRIVATE KEY-----\n", "openssl pkey -in"),
        (
            "-----BEGIN RSA PRIVATE KEY-----\nProc-Type: 4,ENCRYPTED\nDEK-Info: A,B\n\nAAEC\n-----END RSA PRIVATE KEY-----\n",
            "openssl pkey -in"
        ),
        ("\n-----BEGIN PRIVATE KEY-----\nAAEC\n-----END PRIVATE KEY-----\n", "line 2"),
        (
            "-----BEGIN CERTIFICATE-----\nAAEC\n-----END CERTIFICATE-----\n",
            "contains no PEM private key: found CERTIFICATE"
        ),
        ("", "expected a line like '-----BEGIN PRIVATE KEY-----'"),
    ]

    @Test("the error for an unusable TLS private key names the file and the cause", arguments: wrongKeys)
    func wrongKey(text: String, reason: String) async throws {
        try await TestCertificates.run { certificates in
            let files = TestFiles(directory: certificates.directory + "/")
            let certificate = try certificates.sign("own").certificatePEM
            #expect { try Self.identity(files, certificate, text) } throws: { error in
                "\(error)".contains(files.directory + "key") && "\(error)".contains(reason)
            }
        }
    }

    @Test("a certificate chain is ordered so that each certificate is followed by its issuer")
    func order() throws {
        func name(_ text: String) throws -> DistinguishedName { try DistinguishedName { CommonName(text) } }
        func names(_ pairs: [(String, String)]) throws -> [CertificateChain.Names] {
            try pairs.map { .init(subject: try name($0.0), issuer: try name($0.1)) }
        }
        #expect(CertificateChain.order([]) == [])
        #expect(CertificateChain.order(try names([("a", "b"), ("b", "c"), ("c", "c")])) == [0, 1, 2])
        #expect(CertificateChain.order(try names([("a", "b"), ("c", "c"), ("b", "c")])) == [0, 2, 1])
        #expect(CertificateChain.order(try names([("a", "b"), ("x", "y"), ("b", "a"), ("z", "z")])) == [0, 2, 1, 3])
    }
}
