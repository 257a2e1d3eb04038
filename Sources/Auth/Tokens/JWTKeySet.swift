import Crypto
package import DunlinFiles
package import JWTKit
package import Logging
import Support

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

/// The keys that tokens are checked with, read from the files of a `JWTConfiguration` or fetched from its key source.
///
/// A key is for one algorithm, and a token is checked only with keys for the algorithm that it names: a public key
/// never serves as a secret.
package struct JWTKeySet: Sendable {
    package static let fileBytesMax = 1024 * 1024
    static let keysMax = 1000
    static let secretBytesMin = 32
    private static let ambiguityAdvice: String = "remove that, or use a JSON Web Key if it is part of the secret"

    package struct Key: Sendable {
        /// A hash of the algorithm and the key material, so the same key has the same ID after a reload.
        package var id: String
        var algorithm: String
        /// The key identifier; nil if the key is for tokens with any identifier, or none.
        var kid: String?
        package var verifier: Task<JWTKeyCollection, Never>
    }

    package private(set) var keys: [Key] = []
    /// Which keys of a set were left out, and why.
    private(set) var omissions: [String] = []

    /// Reads the files.
    ///
    /// - Throws: `AccessFileError` for the first file that cannot be used.
    package init(_ configuration: JWTConfiguration) throws(AccessFileError) {
        if let path = configuration.secretFile {
            do throws(AccessFileError) {
                self.add(hmac: try Self.secret(in: FileContents.read(path, bytesMax: Self.fileBytesMax)))
            } catch {
                throw AccessFileError("'\(path)': \(error)")
            }
        }
        for path in configuration.keyFiles {
            do throws(AccessFileError) {
                let text = try FileContents.readText(path, bytesMax: Self.fileBytesMax)
                let pem = PEMFile(text)
                let first = text.first { !$0.isWhitespace }
                // JSON may contain PEM, and any text may precede PEM.
                if first == "{" || (pem.blocks.isEmpty && (first == "[" || first == "/")) {
                    try self.add(jwks: text, path)
                } else {
                    try self.add(pem: pem, path)
                }
            } catch {
                throw AccessFileError("'\(path)': \(error)")
            }
        }
        guard !self.keys.isEmpty else {
            let reasons = self.omissions.prefix(3).map { "; \($0)" }.joined()
            throw AccessFileError("JWT authentication is enabled, but no file contains a usable key\(reasons)")
        }
        if self.keys.count > Self.keysMax { throw AccessFileError("too many JWT keys; the maximum is \(Self.keysMax)") }
    }

    /// Reads the public keys in a document from a `JWTKeySource`. Symmetric keys are ignored: anybody could fetch them.
    ///
    /// - Throws: `AccessFileError` unless the document has a usable key.
    package init(fetched document: [UInt8]) throws(AccessFileError) {
        guard document.count <= Self.fileBytesMax else {
            throw AccessFileError("the key set is larger than \(Self.fileBytesMax) bytes")
        }
        try self.add(jwks: FileText.decode(document), "--jwt-key-url", allowsJSON5: false)
        guard !self.keys.isEmpty else {
            let reasons: String = self.omissions.prefix(3).map { "; \($0)" }.joined()
            throw AccessFileError("the key set contains no usable key\(reasons)")
        }
        if self.keys.count > Self.keysMax { throw AccessFileError("too many JWT keys; the maximum is \(Self.keysMax)") }
    }

    /// The secret in a file: its text or its binary content, without trailing line endings.
    private static func secret(in file: [UInt8]) throws(AccessFileError) -> [UInt8] {
        var secret: [UInt8] = file
        while secret.last == 0x0a || secret.last == 0x0d { secret.removeLast() }
        if var text: String = try? FileText.decode(file) {
            while text.last?.isNewline == true { text.removeLast() }
            if let key: [UInt8] = try Self.secret(inWebKey: text) {
                secret = key
            } else if text.first?.isWhitespace == true || text.last?.isWhitespace == true {
                throw AccessFileError("the secret begins or ends with whitespace; \(Self.ambiguityAdvice)")
            } else if file.first ?? 0 >= 0xFE, text.count(where: \.isASCII) * 2 < text.count {
                // Random bytes can pass for UTF-16, but then yield almost no ASCII.
                throw AccessFileError("the secret begins with a byte order mark; \(Self.ambiguityAdvice)")
            } else {
                secret = Array(text.utf8)
            }
        }
        guard secret.count >= Self.secretBytesMin else {
            throw AccessFileError(
                "a JWT secret must be at least \(Self.secretBytesMin) bytes long, but this one has \(secret.count)"
            )
        }
        return secret
    }

    /// The secret of a JSON Web Key; nil if the text is not such a key.
    ///
    /// - Throws: `AccessFileError` if the text has a public key instead of a secret.
    private static func secret(inWebKey text: String) throws(AccessFileError) -> [UInt8]? {
        let publicLabels = ["PUBLIC KEY", "CERTIFICATE"]
        let isPublic = PEMFile(text).blocks.contains { block in publicLabels.contains { block.label.hasSuffix($0) } }
        let key = isPublic ? nil : try? JSONDecoder().decode(WebKey.self, from: Data(text.utf8))
        guard isPublic || key != nil else { return nil }
        guard let key, key.kty == "oct", let secret = key.k.flatMap(Base64.decodeForURLs) else {
            throw AccessFileError("the file contains a public key, not a secret; use --jwt-key-file for public keys")
        }
        return secret
    }

    private mutating func add(hmac secret: [UInt8]) {
        let key = HMACKey(from: secret)
        // A secret must be at least as long as the digest that it is used with (RFC 7518, section 3.2).
        for (name, digest, bytesMin) in [
            ("HS256", DigestAlgorithm.sha256, Self.secretBytesMin), ("HS384", .sha384, 48), ("HS512", .sha512, 64),
        ]
        where secret.count >= bytesMin {
            self.add(name, nil, material: secret) { await $0.add(hmac: key, digestAlgorithm: digest) }
        }
    }

    /// Adds all public keys of a file, and ignores its other blocks.
    private mutating func add(pem file: PEMFile, _ path: String) throws(AccessFileError) {
        let blocks = file.blocks.filter { $0.label.hasSuffix("PUBLIC KEY") }
        guard blocks.count <= Self.keysMax else {
            throw AccessFileError("too many JWT keys; the maximum is \(Self.keysMax)")
        }
        for block in blocks { try self.add(publicKey: block) }
        guard blocks.isEmpty else { return }
        guard !file.blocks.isEmpty else {
            throw AccessFileError(
                "expected a PEM public key ('-----BEGIN PUBLIC KEY-----') or a JSON Web Key Set"
            )
        }
        // Keys are not taken from certificates, because a chain also contains the keys of its CAs.
        let command = file.labels.contains("PRIVATE KEY") ? "openssl pkey -pubout" : "openssl x509 -noout -pubkey"
        throw AccessFileError(
            "expected a public key but found \(file.labels); extract the public key with '\(command) -in \(path)'"
        )
    }

    private mutating func add(publicKey block: PEMFile.Block) throws(AccessFileError) {
        // Only the initializer for the key's type succeeds.
        let text = try block.text()
        let material = Array(text.utf8)
        if let key = try? JWTKit.Insecure.RSA.PublicKey(pem: text) {
            self.add(rsa: key, kid: nil, only: nil, material: material)
        } else if let key = try? ES256PublicKey(pem: text) {
            self.add("ES256", nil, material: material) { await $0.add(ecdsa: key) }
        } else if let key = try? ES384PublicKey(pem: text) {
            self.add("ES384", nil, material: material) { await $0.add(ecdsa: key) }
        } else if let key = try? ES512PublicKey(pem: text) {
            self.add("ES512", nil, material: material) { await $0.add(ecdsa: key) }
        } else if let key = try? EdDSA.PublicKey(pem: text) {
            self.add("EdDSA", nil, material: material) { await $0.add(eddsa: key) }
        } else {
            throw AccessFileError(
                line: block.line,
                "unsupported public key; use RSA (at least 2048 bits), P-256, P-384, P-521 or Ed25519"
            )
        }
    }

    /// Logs which keys of a set are left out.
    package func logWarnings(_ logger: Logger) {
        for warning in abridged(self.omissions.map { "ignoring a JWT key: \($0)" }) { logger.warning("\(warning)") }
    }

    /// A JSON Web Key Set. An array of keys or a single key is accepted too, because some programs write those forms.
    private struct WebKeySet: Decodable {
        var keys: [Member]

        private enum CodingKeys: CodingKey {
            case keys
            case kty
        }

        init(from decoder: any Decoder) throws {
            if let list = try? MemberList(from: decoder) {
                self.keys = list.members
                return
            }
            let set = try decoder.container(keyedBy: CodingKeys.self)
            // Anything else, such as a saved error message, counts as a set without keys.
            self.keys =
                try set.contains(.kty) ? [Member(from: decoder)] : set.decode(MemberList.self, forKey: .keys).members
        }
    }

    /// An array of members, decoded only far enough to tell that it exceeds the limit.
    private struct MemberList: Decodable {
        var members: [Member] = []

        init(from decoder: any Decoder) throws {
            var container: any UnkeyedDecodingContainer = try decoder.unkeyedContainer()
            while !container.isAtEnd, self.members.count <= JWTKeySet.keysMax {
                self.members.append(try container.decode(Member.self))
            }
        }
    }

    /// One element of a key set. `key` is nil if the element is not a JSON Web Key.
    private struct Member: Decodable {
        var key: WebKey?

        init(from decoder: any Decoder) {
            // A member that is not a recognizable key is skipped.
            self.key = try? WebKey(from: decoder)
        }
    }

    /// A key as in RFC 7517, of any type.
    private struct WebKey: Decodable {
        var kty: String
        var use: String?
        var alg: String?
        var kid: String?
        var crv: String?
        var k: String?
        var n: String?
        var e: String?
        var x: String?
        var y: String?
    }

    /// Adds the keys of a JSON Web Key Set, except those not for signatures or of an unknown type. (RFC 7517, section
    /// 5)
    private mutating func add(jwks text: String, _ path: String, allowsJSON5: Bool = true) throws(AccessFileError) {
        let set: WebKeySet
        let decoder = JSONDecoder()
        // JSON5 is allowed for handwritten files, which may contain comments and trailing commas.
        decoder.allowsJSON5 = allowsJSON5
        do {
            set = try decoder.decode(WebKeySet.self, from: Data(text.utf8))
        } catch DecodingError.keyNotFound {
            throw AccessFileError("not a JSON Web Key Set: 'keys' is missing")
        } catch DecodingError.dataCorrupted {
            throw AccessFileError("not a JSON Web Key Set: the JSON is invalid or truncated")
        } catch {
            throw AccessFileError("not a JSON Web Key Set: expected an object with a 'keys' array")
        }
        guard set.keys.count <= Self.keysMax else {
            throw AccessFileError("too many JWT keys; the maximum is \(Self.keysMax)")
        }
        for (index, member) in set.keys.enumerated() {
            do {
                guard let key = member.key else { throw AccessFileError("not a JSON Web Key") }
                try self.add(key)
            } catch {
                let name = member.key?.kid.map { " ('\($0.logged)')" } ?? ""
                let reason = (error as? AccessFileError)?.reason ?? "the key parameters are invalid or unsupported"
                self.omissions.append("'\(path)', key \(index + 1)\(name): \(reason)")
            }
        }
    }

    private mutating func add(_ jwk: WebKey) throws {
        if let use = jwk.use, use != "sig" { throw AccessFileError("'use' is '\(use.logged)', not 'sig'") }
        let count = self.keys.count
        switch (jwk.kty, jwk.crv) {
        case ("RSA", _):
            guard let modulus = jwk.n, let exponent = jwk.e else {
                throw AccessFileError("the public key parameters are missing")
            }
            let key = try JWTKit.Insecure.RSA.PublicKey(modulus: modulus, exponent: exponent)
            self.add(rsa: key, kid: jwk.kid, only: jwk.alg, material: Array("\(modulus).\(exponent)".utf8))
        case ("EC", let curve?):
            guard let x = jwk.x, let y = jwk.y else { throw AccessFileError("the public key parameters are missing") }
            try self.add(curve: curve, x, y, jwk)
        case ("OKP", "Ed25519"):
            guard let x = jwk.x else { throw AccessFileError("the public key parameters are missing") }
            let key = try EdDSA.PublicKey(x: x, curve: .ed25519)
            let material = Array("Ed25519.\(x).\(jwk.y ?? "")".utf8)
            self.add("EdDSA", jwk.kid, only: jwk.alg, material: material) { await $0.add(eddsa: key) }
        default: throw AccessFileError("unsupported key type \(jwk.kty.logged) \(jwk.crv?.logged ?? "")")
        }
        if self.keys.count == count {
            throw AccessFileError("algorithm '\(jwk.alg?.logged ?? "")' is not supported for this key")
        }
    }

    private mutating func add(curve: String, _ x: String, _ y: String, _ jwk: WebKey) throws {
        let material = Array("\(curve).\(x).\(y)".utf8)
        switch curve {
        case "P-256":
            let key = try ES256PublicKey(parameters: (x, y))
            self.add("ES256", jwk.kid, only: jwk.alg, material: material) { await $0.add(ecdsa: key) }
        case "P-384":
            let key = try ES384PublicKey(parameters: (x, y))
            self.add("ES384", jwk.kid, only: jwk.alg, material: material) { await $0.add(ecdsa: key) }
        case "P-521":
            let key = try ES512PublicKey(parameters: (x, y))
            self.add("ES512", jwk.kid, only: jwk.alg, material: material) { await $0.add(ecdsa: key) }
        default: throw AccessFileError("unsupported curve '\(curve.logged)'")
        }
    }

    private mutating func add(rsa key: JWTKit.Insecure.RSA.PublicKey, kid: String?, only: String?, material: [UInt8]) {
        for (suffix, digest) in [("256", DigestAlgorithm.sha256), ("384", .sha384), ("512", .sha512)] {
            self.add("RS" + suffix, kid, only: only, material: material) {
                await $0.add(rsa: key, digestAlgorithm: digest)
            }
            self.add("PS" + suffix, kid, only: only, material: material) {
                await $0.add(pss: key, digestAlgorithm: digest)
            }
        }
    }

    /// - Parameter only: the one algorithm that the key is restricted to; nil if the key has no restriction.
    private mutating func add(
        _ algorithm: String,
        _ kid: String?,
        only: String? = nil,
        material: [UInt8],
        _ fill: @escaping @Sendable (JWTKeyCollection) async -> Void
    ) {
        guard only == nil || only == algorithm else { return }
        let digest = SHA256.hash(data: Array(algorithm.utf8) + [0] + material)
        let verifier = Task {
            let collection = JWTKeyCollection()
            await fill(collection)
            return collection
        }
        self.keys.append(Key(id: Base64.encode(Array(digest)), algorithm: algorithm, kid: kid, verifier: verifier))
    }

    // MARK: Checking

    /// - Parameter keyID: as returned by `verify`.
    package func hasKey(_ keyID: String) -> Bool { self.keys.contains { $0.id == keyID } }

    /// False if a token names a key identifier that this set does not have.
    package func covers(kid: String?) -> Bool { kid == nil || self.keys.contains { $0.kid == kid } }

    /// Whether both sets accept the same tokens.
    package func hasSameKeys(as other: JWTKeySet) -> Bool { self.identifiers == other.identifiers }

    private var identifiers: Set<[String?]> { Set(self.keys.map { (key: Key) -> [String?] in [key.id, key.kid] }) }

    /// The key identifier in a token's header, unverified.
    package static func kid(of token: [UInt8]) -> String? { Self.header(of: token)?.kid }

    /// Checks a token's signature.
    ///
    /// - Returns: the token's claims and the ID of its signing key; nil if none of the keys has signed it.
    package func verify(_ token: [UInt8]) async -> (claims: JWTClaims, keyID: String)? {
        guard let header = Self.header(of: token), !header.hasCriticalExtensions else { return nil }
        for key in self.keys where key.algorithm == header.alg {
            if let kid = key.kid, let requested = header.kid, kid != requested { continue }
            // This throws for a wrong signature, or for claims that are not a JSON object. Either way, the key does not
            // verify the token.
            if let claims = try? await key.verifier.value.verify(token, as: JWTClaims.self) { return (claims, key.id) }
        }
        return nil
    }

    /// Explains why `verify` returned nil.
    package static func refusalReason(_ token: [UInt8]) -> String {
        Self.header(of: token)?.hasCriticalExtensions == true
            ? "the token's 'crit' header requires an unsupported extension"
            : "the token is not signed with a known key"
    }

    /// Whether a password has the form of a token: three parts, of which the first begins with a base64-encoded `{"`.
    package static func looksLikeToken(_ password: [UInt8]) -> Bool {
        password.starts(with: "eyJ".utf8) && password.count(where: { $0 == UInt8(ascii: ".") }) == 2
    }

    private struct Header: Decodable {
        var alg: String
        var kid: String?
        /// Whether the header has a `crit` field. Any such token is rejected, because no extension is supported and an
        /// empty or malformed `crit` is invalid. (RFC 7515, section 4.1.11)
        var hasCriticalExtensions: Bool

        private enum CodingKeys: CodingKey {
            case alg
            case kid
            case crit
        }

        init(from decoder: any Decoder) throws {
            let fields: KeyedDecodingContainer<CodingKeys> = try decoder.container(keyedBy: CodingKeys.self)
            self.alg = try fields.decode(String.self, forKey: .alg)
            self.kid = try fields.decodeIfPresent(String.self, forKey: .kid)
            self.hasCriticalExtensions = fields.contains(.crit)
        }
    }

    private static func header(of token: [UInt8]) -> Header? {
        let text = String(decoding: token.prefix { $0 != UInt8(ascii: ".") }, as: UTF8.self)
        // Without a valid header it is not a token.
        return Base64.decodeForURLs(text).flatMap { try? JSONDecoder().decode(Header.self, from: Data($0)) }
    }
}
