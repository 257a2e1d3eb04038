import Crypto
import JWTKit
import NIOSSL
import TestSupport
import Testing

@testable import DunlinAuth
@testable import DunlinFiles
@testable import LocalBroker

/// Tests each kind of file with each encoding and line ending.
@Suite("Files as people save them")
struct SavedFileTests {
    @Test(
        "a password file yields the same users in UTF-8 or UTF-16, with any byte order mark or line ending",
        arguments: FileForm.allCases
    )
    func passwords(form: FileForm) async throws {
        try await TestFiles.run { files in
            let (anna, bert) = (TestFiles.hash("a"), TestFiles.hash("b"))
            let text = "anna:\(anna)\n\n# Büro\nbüro 2:\(bert)\n"
            let file = try PasswordFile(FileContents.readText(files.write("passwords", form.bytes(text))))
            #expect(file.lockedOut == [])
            #expect(file.hashes == [UserName("anna"): anna, UserName("büro 2"): bert])
        }
    }

    @Test(
        "an ACL file yields the same rules in UTF-8 or UTF-16, with any byte order mark or line ending",
        arguments: FileForm.allCases
    )
    func rules(form: FileForm) async throws {
        try await TestFiles.run { files in
            let text = "topic write first\nuser büro 2\ntopic write straße/#\n"
            let rules = try ACLFile(FileContents.readText(files.write("rules", form.bytes(text))))
            func publishes(_ topic: String, _ user: String?) -> Bool {
                let rules = rules.rules(clientID: "c", userName: user, grant: nil)
                return Array(topic.utf8).withUnsafeBytes { rules.allowsPublish(to: $0) }
            }
            #expect(publishes("first", nil))
            #expect(publishes("straße/7", "büro 2"))
        }
    }

    @Test(
        "a JWT secret file yields the same key in UTF-8 or UTF-16, with any byte order mark or line ending",
        arguments: FileForm.allCases.filter { $0 != .blanks }
    )
    func secret(form: FileForm) async throws {
        try await TestFiles.run { files in
            let secret = "a secret of more than 32 bytes, with ä"
            var configuration = JWTConfiguration()
            configuration.secretFile = try files.write("secret", form.bytes(secret + "\n"))
            let keys = try JWTKeySet(configuration)
            #expect(keys.omissions == [])
            #expect(
                try await Self.accepts(keys) { await $0.add(hmac: HMACKey(from: secret), digestAlgorithm: .sha256) }
            )
        }
    }

    @Test(
        "JWT keys are read from PEM or key set files in UTF-8 or UTF-16, with any byte order mark or line ending",
        arguments: FileForm.allCases
    )
    func tokenKeys(form: FileForm) async throws {
        try await TestFiles.run { files in
            let (first, second, third) = (ES256PrivateKey(), ES256PrivateKey(), ES256PrivateKey())
            let pem = "the issuer's:\n\(first.publicKey.pemRepresentation)\n\(second.publicKey.pemRepresentation)\n"
            var configuration = JWTConfiguration()
            configuration.keyFiles = [
                try files.write("keys.pem", form.bytes(pem)),
                try files.write("keys.json", form.bytes("{\n\"keys\": [\(try Self.jwk(third))]}\n")),
            ]
            let keys = try JWTKeySet(configuration)
            #expect(keys.omissions == [])
            for key in [first, second, third] { #expect(try await Self.accepts(keys) { await $0.add(ecdsa: key) }) }
            #expect(try await !Self.accepts(keys) { await $0.add(ecdsa: ES256PrivateKey()) })
        }
    }

    @Test(
        "certificate, CA and private key files are read in UTF-8 or UTF-16, with any byte order mark or line ending",
        arguments: FileForm.allCases
    )
    func certificates(form: FileForm) async throws {
        try await TestCertificates.run { certificates in
            let files = TestFiles(directory: certificates.directory + "/")
            let (own, other) = (try certificates.sign("own"), try TestCertificates.makeCA("other"))
            let ca = try certificates.ca.certificatePEM
            let authorities = "# first\n\(ca)\n# second\n\(try other.certificatePEM)\n"
            let read = try TLSFiles.certificates(.file(files.write("ca", form.bytes(authorities))), what: "CA")
            let expected = try [certificates.ca, other].map { try Self.certificate($0) }
            #expect(read == expected)
            let identity = try TLSFiles.identity(
                certificate: .file(files.write("cert", form.bytes(own.certificatePEM + "\n"))),
                privateKey: .file(files.write("key", form.bytes(own.keyPEM + "\n"))),
                what: "certificate"
            )
            #expect(identity.chain == [try Self.certificate(own)])
        }
    }

    // MARK: Secrets

    @Test("a JWT secret that is binary, or UTF-8 without a byte order mark, is used unchanged")
    func binarySecret() async throws {
        try await TestFiles.run { files in
            for secret in [(0..<32).map { 255 - 7 * UInt8($0) }, Array("a secret of more than 32 bytes, with ä".utf8)] {
                var configuration = JWTConfiguration()
                configuration.secretFile = try files.write("secret", secret + [0x0A])
                let keys = try JWTKeySet(configuration)
                #expect(keys.keys.count == 1)
                #expect(
                    try await Self.accepts(keys) { await $0.add(hmac: HMACKey(from: secret), digestAlgorithm: .sha256) }
                )
            }
        }
    }

    @Test(
        "a JWT secret file that could mean two keys, or whose text is too short, is refused",
        arguments: [
            (Array("a secret of more than 32 bytes, and a space \n".utf8), "the secret begins or ends with whitespace"),
            ([0xFF, 0xFE] + (0..<30).map { 0x4E + UInt8($0) }, "the secret begins with a byte order mark"),
            (FileForm.powerShell.bytes("twenty bytes, no more"), "a JWT secret must be at least 32 bytes long"),
        ] as [([UInt8], String)]
    )
    func ambiguousSecret(bytes: [UInt8], reason: String) async throws {
        try await TestFiles.run { files in
            var configuration = JWTConfiguration()
            configuration.secretFile = try files.write("secret", bytes)
            #expect { try JWTKeySet(configuration) } throws: { "\($0)".contains("/secret': \(reason)") }
        }
    }

    @Test(
        "a JWT key set may be a list or a single key, and may have comments and trailing commas",
        arguments: ["KEY", "[KEY]", "{\"keys\": [KEY]}", "// ours\n{\"keys\": [KEY,],}", "/* ours */ [KEY]"]
    )
    func keySet(form: String) async throws {
        try await TestFiles.run { files in
            let key = ES256PrivateKey()
            var configuration = JWTConfiguration()
            configuration.keyFiles = [try files.write("keys", form.replacing("KEY", with: try Self.jwk(key)))]
            #expect(try await Self.accepts(JWTKeySet(configuration)) { await $0.add(ecdsa: key) })
        }
    }

    @Test(
        "the error for an invalid JWT key set states the cause",
        arguments: [
            ("{\"error\": \"not found\"}", "'keys' is missing"),
            ("{\"keys\": [{\"kty\": \"EC\"", "the JSON is invalid"),
            ("<html></html>", "expected a PEM public key"), ("", "expected a PEM public key"),
        ]
    )
    func noKeySet(text: String, reason: String) async throws {
        try await TestFiles.run { files in
            var configuration = JWTConfiguration()
            configuration.keyFiles = [try files.write("keys", text)]
            #expect { try JWTKeySet(configuration) } throws: { "\($0)".contains(reason) }
        }
    }

    @Test("if a JWT key file holds a private key or certificate, the error shows how to extract the public key")
    func wrongTokenKey() async throws {
        try await TestCertificates.run { certificates in
            for (path, command) in [
                (certificates.keyFile, "openssl pkey -pubout"),
                (certificates.certificateFile, "openssl x509 -noout -pubkey"),
            ] {
                var configuration = JWTConfiguration()
                configuration.keyFiles = [path]
                #expect { try JWTKeySet(configuration) } throws: { "\($0)".contains("\(command) -in \(path)") }
            }
        }
    }

    private static func accepts(_ keys: JWTKeySet, _ sign: (JWTKeyCollection) async -> Void) async throws -> Bool {
        let signer = JWTKeyCollection()
        await sign(signer)
        return await keys.verify(Array(try await signer.sign(JWTClaims(["sub": .string("a")])).utf8)) != nil
    }

    private static func jwk(_ key: ES256PrivateKey) throws -> String {
        let parameters = try #require(key.publicKey.parameters)
        func url(_ text: String) -> String {
            text.replacing("+", with: "-").replacing("/", with: "_").replacing("=", with: "")
        }
        return #"{"kty":"EC","crv":"P-256","x":"\#(url(parameters.x))","y":"\#(url(parameters.y))"}"#
    }

    private static func certificate(_ signed: TestCertificates.Signed) throws -> NIOSSLCertificate {
        try NIOSSLCertificate(bytes: Array(signed.certificatePEM.utf8), format: .pem)
    }
}
