import Foundation
import JWTKit
import Protocol
import TestSupport
import Testing

@testable import DunlinAuth
@testable import DunlinFiles
@testable import LocalBroker

@Suite("JSON Web Tokens")
struct TokenTests {
    private static let secret = "0123456789abcdef0123456789abcdef"

    private static func token(
        _ claims: [String: JWTClaimValue],
        kid: String? = nil,
        _ fill: ((JWTKeyCollection) async throws -> Void)? = nil
    ) async throws -> String {
        let keys = JWTKeyCollection()
        if let fill {
            try await fill(keys)
        } else {
            await keys.add(hmac: HMACKey(from: Self.secret), digestAlgorithm: .sha256)
        }
        var header = JWTHeader()
        if let kid { header.kid = kid }
        return try await keys.sign(JWTClaims(claims), header: header)
    }

    private static func configuration(_ files: TestFiles) throws -> BrokerConfiguration {
        let path = try files.write("secret", Self.secret + "\n")
        return .test {
            $0.access.jwt = JWTConfiguration()
            $0.access.jwt?.secretFile = path
        }
    }

    private static func now() -> Double { Date().timeIntervalSince1970 }

    // MARK: Claims

    private func validate(
        _ claims: [String: JWTClaimValue],
        user: String? = nil,
        _ configure: (inout JWTConfiguration) -> Void = { _ in }
    ) -> AcceptedClient? {
        var configuration = JWTConfiguration()
        configure(&configuration)
        guard case .accepted(let client) = JWTClaims(claims).check(configuration, userName: user, now: 1000) else {
            return nil
        }
        return client
    }

    @Test("a JWT's user name comes from 'sub' or the configured claim, and must match any user name in CONNECT")
    func user() {
        #expect(self.validate(["sub": .string("alice")])?.userName == "alice")
        #expect(self.validate(["sub": .string("alice")], user: "")?.userName == "alice")
        #expect(self.validate(["sub": .string("alice")], user: "alice")?.userName == "alice")
        #expect(self.validate(["sub": .string("alice")], user: "bob") == nil)
        #expect(self.validate([:]) == nil)
        #expect(self.validate(["sub": .string("")]) == nil)
        #expect(self.validate(["sub": .number(1)]) == nil)
        #expect(self.validate(["sub": .string("a"), "name": .string("b")]) { $0.userClaim = "name" }?.userName == "b")
    }

    @Test("a JWT is accepted from a minute before its 'nbf' time until a minute after its 'exp' time")
    func times() {
        func validate(_ name: String, _ value: JWTClaimValue) -> AcceptedClient? {
            self.validate(["sub": .string("a"), name: value])
        }
        #expect(validate("exp", .number(1001.5))?.expiresAt == 1061)
        #expect(validate("exp", .number(941))?.expiresAt == 1001)
        #expect(validate("exp", .number(940)) == nil)
        #expect(validate("exp", .number(1.8446744073709550e19)) != nil)
        #expect(validate("nbf", .number(1060)) != nil)
        #expect(validate("nbf", .number(1061)) == nil)
        for name in ["exp", "nbf"] {
            for wrong in [JWTClaimValue.string("1000"), .number(-1), .number(1e300), .null] {
                #expect(validate(name, wrong) == nil, "\(name): \(wrong)")
            }
        }
        // The issue time is ignored.
        #expect(validate("iat", .number(1_000_000)) != nil)
    }

    @Test("a token must have the configured audience and issuer, and no audience if none is configured")
    func audience() {
        let user: [String: JWTClaimValue] = ["sub": .string("a")]
        for (claim, isValid) in [
            (JWTClaimValue.string("me"), true), (.array([.string("x"), .string("me")]), true), (.string("x"), false),
            (.array([]), false), (.number(1), false),
        ] {
            let client = self.validate(user.merging(["aud": claim]) { $1 }) { $0.audience = "me" }
            #expect((client != nil) == isValid)
        }
        #expect(self.validate(user) { $0.audience = "me" } == nil)
        #expect(self.validate(user) { $0.issuer = "them" } == nil)
        #expect(self.validate(user.merging(["iss": .string("them")]) { $1 }) { $0.issuer = "them" } != nil)
        #expect(self.validate(user.merging(["iss": .string("y")]) { $1 }) != nil)
        #expect(self.validate(user.merging(["aud": .string("x")]) { $1 }) == nil)
    }

    @Test("a JWT's permissions come from its 'publ' and 'subs' claims or its 'acl' claim, and must be valid filters")
    func grants() {
        func grant(_ claims: [String: JWTClaimValue]) -> AcceptedClient? {
            self.validate(claims.merging(["sub": .string("a")]) { $1 })
        }
        let list: JWTClaimValue = .array([.string("a/#"), .string("b")])
        #expect(grant([:])?.grant == nil)
        #expect(grant(["publ": list])?.grant == TopicGrant(publish: ["a/#", "b"]))
        #expect(grant(["subs": list])?.grant == TopicGrant(subscribe: ["a/#", "b"]))
        let acl = JWTClaimValue.object(["pub": .array([.string("p")]), "sub": .array([.string("s")]), "all": list])
        #expect(
            grant(["acl": acl])?.grant == TopicGrant(publish: ["p", "a/#", "b"], subscribe: ["s", "a/#", "b"])
        )
        #expect(grant(["acl": .object([:])])?.grant == TopicGrant())
        for wrong in [
            ["publ": JWTClaimValue.string("a")], ["subs": .array([.number(1)])], ["acl": .array([.null])],
            ["publ": .array([.string("a/#/b")])], ["subs": .array([.string("$share/g/a")])],
        ] {
            #expect(grant(wrong) == nil)
        }
    }

    @Test("tokens are distinguished from ordinary passwords by their format")
    func form() {
        #expect(JWTKeySet.looksLikeToken(Array("eyJhbGciOiJIUzI1NiJ9.e30.x".utf8)))
        for text in ["", "secret", "a.b.c", "eyJ.a", "eyJa.b.c.d"] {
            #expect(!JWTKeySet.looksLikeToken(Array(text.utf8)))
        }
    }

    // MARK: Keys

    private static func keys(_ files: TestFiles, _ texts: [String]) throws -> JWTKeySet {
        var configuration = JWTConfiguration()
        for (index, text) in texts.enumerated() {
            configuration.keyFiles.append(try files.write("key\(index)", text))
        }
        return try JWTKeySet(configuration)
    }

    @Test("ECDSA and EdDSA tokens are verified with PEM public keys")
    func pem() async throws {
        try await TestFiles.run { files in
            let curve = ES256PrivateKey()
            let edwards = try EdDSA.PrivateKey()
            let keys = try Self.keys(files, [curve.publicKey.pemRepresentation, edwards.publicKey.pemRepresentation])
            let claims: [String: JWTClaimValue] = ["sub": .string("a")]
            let one = try await Self.token(claims) { await $0.add(ecdsa: curve) }
            let two = try await Self.token(claims) { await $0.add(eddsa: edwards) }
            let other = try await Self.token(claims) { await $0.add(ecdsa: ES256PrivateKey()) }
            #expect(await keys.verify(Array(one.utf8))?.claims.values == claims)
            #expect(await keys.verify(Array(two.utf8))?.claims.values == claims)
            #expect(await keys.verify(Array(other.utf8)) == nil)
        }
    }

    @Test("a JWT that is forged by using the broker's public key as an HMAC secret is refused")
    func confusion() async throws {
        try await TestFiles.run { files in
            let pem = ES256PrivateKey().publicKey.pemRepresentation
            let keys = try Self.keys(files, [pem])
            let token = try await Self.token(["sub": .string("a")]) {
                await $0.add(hmac: HMACKey(from: pem), digestAlgorithm: .sha256)
            }
            #expect(await keys.verify(Array(token.utf8)) == nil)
        }
    }

    @Test("a JWT secret file that contains a public key is refused, since anyone could forge tokens with that key")
    func publicSecret() async throws {
        try await TestFiles.run { files in
            let key = ES256PrivateKey()
            let parameters = try #require(key.publicKey.parameters)
            let jwk =
                #"{"kty":"EC","crv":"P-256","x":"\#(Self.url(parameters.x))","y":"\#(Self.url(parameters.y))"}"#
            for text in [key.publicKey.pemRepresentation, jwk] {
                var configuration = JWTConfiguration()
                configuration.secretFile = try files.write("secret", text)
                #expect {
                    try JWTKeySet(configuration)
                } throws: { error in
                    "\(error)".contains("public key") && "\(error)".contains("--jwt-key-file")
                }
            }
        }
    }

    @Test("a token is verified with an HMAC secret that is given as a JSON Web Key")
    func webKeySecret() async throws {
        try await TestFiles.run { files in
            var configuration = JWTConfiguration()
            // The key is the secret that signs the test tokens, in base64 without padding.
            let key = "MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY"
            configuration.secretFile = try files.write("secret", #"{"kty":"oct","alg":"HS256","k":"\#(key)"}"#)
            let keys = try JWTKeySet(configuration)
            let token = try await Self.token(["sub": .string("a")])
            #expect(await keys.verify(Array(token.utf8)) != nil)
        }
    }

    @Test("an unsigned, truncated or modified token is refused")
    func unsigned() async throws {
        try await TestFiles.run { files in
            var configuration = JWTConfiguration()
            configuration.secretFile = try files.write("secret", Self.secret)
            let keys = try JWTKeySet(configuration)
            let token = try await Self.token(["sub": .string("a")])
            #expect(await keys.verify(Array(token.utf8)) != nil)
            #expect(await keys.verify(Array("eyJhbGciOiJub25lIn0.eyJzdWIiOiJhIn0.".utf8)) == nil)
            #expect(await keys.verify(Array(token.dropLast(3).utf8)) == nil)
            #expect(await keys.verify(Array(token.replacing(".e", with: ".f").utf8)) == nil)
            #expect(await keys.verify(Array("eyJ..".utf8)) == nil)
            #expect(await keys.verify(Array("..".utf8)) == nil)
        }
    }

    @Test("a JWT is verified only with the key that its key ID names in the JSON Web Key Set")
    func keySet() async throws {
        try await TestFiles.run { files in
            let (first, second) = (ES256PrivateKey(), ES256PrivateKey())
            func jwk(_ key: ES256PrivateKey, _ kid: String) throws -> String {
                let parameters = try #require(key.publicKey.parameters)
                return
                    #"{"kty":"EC","crv":"P-256","kid":"\#(kid)","x":"\#(Self.url(parameters.x))","y":"\#(Self.url(parameters.y))"}"#
            }
            let text = #"{"keys":[\#(try jwk(first, "one")),\#(try jwk(second, "two"))]}"#
            let keys = try Self.keys(files, [text])
            let claims: [String: JWTClaimValue] = ["sub": .string("a")]
            let token = try await Self.token(claims, kid: "two") { await $0.add(ecdsa: second, kid: "two") }
            #expect(await keys.verify(Array(token.utf8)) != nil)
            let wrong = try await Self.token(claims, kid: "one") { await $0.add(ecdsa: second, kid: "one") }
            #expect(await keys.verify(Array(wrong.utf8)) == nil)
        }
    }

    @Test("JSON Web Keys of an unknown type or for another use are skipped and reported")
    func otherKeys() async throws {
        try await TestFiles.run { files in
            let key = ES256PrivateKey()
            let parameters = try #require(key.publicKey.parameters)
            let point = #""crv":"P-256","x":"\#(Self.url(parameters.x))","y":"\#(Self.url(parameters.y))""#
            let others = [
                #"{"kty":"EC","use":"enc",\#(point)}"#, #"{"kty":"EC","alg":"ECDH-ES",\#(point)}"#,
                #"{"kty":"AKP","alg":"ML-DSA-44","kid":"p","pub":"AA"}"#, #"{"kty":"OKP","crv":"X25519","x":"AA"}"#,
                #"{"kty":"EC","crv":"secp256k1","x":"AA","y":"AA"}"#, #"{"kty":"oct","k":"AA"}"#,
                #"{"kty":"RSA","use":"enc","alg":"RSA-OAEP","n":"AA","e":"AQAB"}"#, #"{"kty":"RSA"}"#, "{}", "7",
                #"{"kty":"EC","crv":"P-256","x":"AA","y":"AA"}"#,
            ]
            let own = #"{"kty":"EC","use":"sig","alg":"ES256",\#(point)}"#
            let text = #"{"keys":[\#((others + [own]).joined(separator: ","))]}"#
            let keys = try Self.keys(files, [text])
            #expect(keys.keys.map(\.algorithm) == ["ES256"])
            #expect(keys.omissions.count == others.count)
            #expect(keys.omissions[0].contains("key0', key 1: 'use' is 'enc'"))
            #expect(keys.omissions[2].contains("('p')"))
            let token = try await Self.token(["sub": .string("a")]) { await $0.add(ecdsa: key) }
            #expect(await keys.verify(Array(token.utf8)) != nil)
            #expect {
                try Self.keys(files, [#"{"keys":[\#(others.joined(separator: ","))]}"#])
            } throws: { "\($0)".contains("'use' is 'enc'") }
        }
    }

    private static func url(_ base64: String) -> String {
        base64.replacing("+", with: "-").replacing("/", with: "_").replacing("=", with: "")
    }

    @Test(
        "a JWT key file that holds no public key is refused",
        arguments: ["", "secret", "{}", #"{"keys":[{"kty":"oct","k":"AA"}]}"#]
    )
    func wrongKey(text: String) async throws {
        try await TestFiles.run { files in
            #expect(throws: AccessFileError.self) { try Self.keys(files, [text]) }
        }
    }

    // MARK: Connecting

    @Test("a valid JWT logs its user in with the token's permissions, and an invalid one is refused")
    func connect() async throws {
        try await TestFiles.run { files in
            try await TestBroker.run(Self.configuration(files)) { broker in
                let token = try await Self.token([
                    "sub": .string("alice"), "publ": .array([.string("%u/%c")]), "subs": .array([.string("in/#")]),
                ])
                for user in [nil, "", "alice"] {
                    let (client, response) = try await broker.response(.credentials(user, token, id: "c1"))
                    #expect(response.reason == .success)
                    try await client.publish("alice/c1", "x")
                    #expect(try await client.subscribe("in/a") == [.grantedQoS1])
                    #expect(try await client.subscribe("out/#") == [.notAuthorized])
                    try await client.disconnect()
                }
                try await broker.expectRefused(.credentials("bob", token), .badUserNameOrPassword)
                let expired = try await Self.token(["sub": .string("alice"), "exp": .number(Self.now() - 61)])
                try await broker.expectRefused(.credentials(nil, expired), .badUserNameOrPassword)
                let other = try await Self.token(["sub": .string("alice")]) {
                    await $0.add(hmac: HMACKey(from: Self.secret + "x"), digestAlgorithm: .sha256)
                }
                try await broker.expectRefused(.credentials(nil, other), .badUserNameOrPassword)
                try await broker.expectRefused(.credentials("alice", "secret"), .badUserNameOrPassword)
                try await broker.expectRefused(.test("a"), .notAuthorized)
            }
        }
    }

    @Test("when an expired JWT is refused, the log names its user")
    func refusedUser() async throws {
        let log = LogLines()
        try await TestFiles.run { files in
            var configuration = try Self.configuration(files)
            configuration.logger = log.logger
            try await TestBroker.run(configuration) { broker in
                let expired = try await Self.token(["sub": .string("alice"), "exp": .number(Self.now() - 61)])
                try await broker.expectRefused(.credentials(nil, expired), .badUserNameOrPassword)
                #expect(log.lines(with: "warning ", "the token has expired", "'alice'").count == 1)
            }
        }
    }

    @Test("a client is disconnected with Not Authorized when its token expires")
    func expiry() async throws {
        try await TestFiles.run { files in
            try await TestBroker.run(Self.configuration(files)) { broker in
                // The leeway has almost run out when the client connects. On a busy machine it may run out first, so
                // retry.
                var connected: TestClient?
                _ = try await eventually {
                    let token = try await Self.token(["sub": .string("a"), "exp": .number(Self.now() - 58)])
                    let (client, response) = try await broker.response(.credentials(nil, token))
                    if response.reason == .success { connected = client }
                    return connected != nil
                }
                try await #require(connected).expectClosed(.notAuthorized)
            }
        }
    }

    @Test("removing a JWT key disconnects only the clients whose tokens were signed with that key")
    func reload() async throws {
        try await TestFiles.run { files in
            let (first, second) = (ES256PrivateKey(), ES256PrivateKey())
            let one = try files.write("one", first.publicKey.pemRepresentation)
            let two = try files.write("two", second.publicKey.pemRepresentation)
            let configuration = BrokerConfiguration.test {
                $0.access.jwt = JWTConfiguration()
                $0.access.jwt?.keyFiles = [one, two]
            }
            try await TestBroker.run(configuration) { broker in
                let claims: [String: JWTClaimValue] = ["sub": .string("a")]
                let stays = try await broker.connected(
                    .credentials(nil, Self.token(claims) { await $0.add(ecdsa: first) }, id: "one")
                ).0
                let expiring = try await broker.connected(
                    .credentials(nil, Self.token(claims) { await $0.add(ecdsa: second) }, id: "two")
                ).0
                try files.write("two", ES256PrivateKey().publicKey.pemRepresentation)
                await broker.broker.reload()
                try await expiring.expectClosed(.notAuthorized)
                try await stays.expectNothing()
            }
        }
    }
}
