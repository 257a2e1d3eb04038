import Crypto
import CryptoExtras

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

/// The outer structure of a certificate or revocation list: a body and its signature. (RFC 5280, sections 4.1 and 5.1)
struct SignedDocument: Sendable {
    enum Verification: Sendable {
        case valid
        case invalid
        /// The algorithm or the key's parameters are not supported.
        case unsupported
    }

    private enum Scheme {
        case pkcs1
        case pss
        case ecdsa
    }

    private static let rsaKey: String = "1.2.840.113549.1.1.1"
    private static let rsaPSS: String = "1.2.840.113549.1.1.10"
    private static let ellipticCurveKey: String = "1.2.840.10045.2.1"
    private static let ed25519: String = "1.3.101.112"

    let body: DERElement
    private let algorithm: DERElement
    private let signature: ArraySlice<UInt8>

    init?(_ bytes: [UInt8]) {
        guard let root: DERElement = DERElement(bytes[...]), root.tag == DERElement.Tag.sequence,
            root.encoded.count == bytes.count
        else { return nil }
        let parts: [DERElement] = root.children(limit: 4)
        guard parts.count == 3 else { return nil }
        self.body = parts[0]
        self.algorithm = parts[1]
        // A BIT STRING starts with its number of unused bits.
        self.signature = parts[2].content.dropFirst()
    }

    /// - Parameter key: a SubjectPublicKeyInfo.
    func verify(with key: DERElement) -> Verification {
        guard self.signature.count <= 64 * 1024 else { return .invalid }
        let data: ArraySlice<UInt8> = self.body.encoded
        let identifier: String = self.algorithm.firstChild?.objectIdentifier ?? ""
        switch identifier {
        case "1.2.840.113549.1.1.5": return self.check(Insecure.SHA1.hash(data: data), .pkcs1, key)
        case "1.2.840.113549.1.1.11": return self.check(SHA256.hash(data: data), .pkcs1, key)
        case "1.2.840.113549.1.1.12": return self.check(SHA384.hash(data: data), .pkcs1, key)
        case "1.2.840.113549.1.1.13": return self.check(SHA512.hash(data: data), .pkcs1, key)
        case "1.2.840.10045.4.1": return self.check(Insecure.SHA1.hash(data: data), .ecdsa, key)
        case "1.2.840.10045.4.3.2": return self.check(SHA256.hash(data: data), .ecdsa, key)
        case "1.2.840.10045.4.3.3": return self.check(SHA384.hash(data: data), .ecdsa, key)
        case "1.2.840.10045.4.3.4": return self.check(SHA512.hash(data: data), .ecdsa, key)
        case Self.rsaPSS: return self.checkPSS(key)
        case Self.ed25519:
            guard Self.kind(of: key) == Self.ed25519,
                let signer = try? Curve25519.Signing.PublicKey(rawRepresentation: Array(key.content.suffix(32)))
            else { return .invalid }
            return signer.isValidSignature(self.signature, for: data) ? .valid : .invalid
        default: return .unsupported
        }
    }

    /// The library requires one hash function for both digest and mask, and a salt as long as the digest. (RFC 4055)
    private func checkPSS(_ key: DERElement) -> Verification {
        let parameters: [DERElement] = self.algorithm.children(limit: 2).last?.children(limit: 3) ?? []
        guard parameters.count == 3, let hash: String = parameters[0].firstChild?.firstChild?.objectIdentifier,
            parameters[1].firstChild?.children(limit: 2).last?.firstChild?.objectIdentifier == hash,
            let salt: ArraySlice<UInt8> = parameters[2].firstChild?.content, salt.count == 1
        else { return .unsupported }
        let data: ArraySlice<UInt8> = self.body.encoded
        switch (hash, salt[salt.startIndex]) {
        case ("2.16.840.1.101.3.4.2.1", 32): return self.check(SHA256.hash(data: data), .pss, key)
        case ("2.16.840.1.101.3.4.2.2", 48): return self.check(SHA384.hash(data: data), .pss, key)
        case ("2.16.840.1.101.3.4.2.3", 64): return self.check(SHA512.hash(data: data), .pss, key)
        default: return .unsupported
        }
    }

    private func check(_ digest: some Crypto.Digest, _ scheme: Scheme, _ key: DERElement) -> Verification {
        let kind: String? = Self.kind(of: key)
        let der: [UInt8] = Array(key.encoded)
        if scheme == .ecdsa { return kind == Self.ellipticCurveKey ? self.checkECDSA(digest, der) : .invalid }
        guard kind == Self.rsaKey || kind == Self.rsaPSS else { return .invalid }
        // The "unsafe" initializer differs only in accepting 1024-bit keys, which BoringSSL also accepts in a chain.
        guard let signer = try? _RSA.Signing.PublicKey(unsafeDERRepresentation: der) else { return .unsupported }
        let signature: _RSA.Signing.RSASignature = _RSA.Signing.RSASignature(rawRepresentation: self.signature)
        let padding: _RSA.Signing.Padding = scheme == .pss ? .PSS : .insecurePKCS1v1_5
        return signer.isValidSignature(signature, for: digest, padding: padding) ? .valid : .invalid
    }

    private func checkECDSA(_ digest: some Crypto.Digest, _ key: [UInt8]) -> Verification {
        let der: [UInt8] = Array(self.signature)
        // Each key initializer fails for a key on another curve.
        if let signer = try? P256.Signing.PublicKey(derRepresentation: key) {
            guard let signature = try? P256.Signing.ECDSASignature(derRepresentation: der) else { return .invalid }
            return signer.isValidSignature(signature, for: digest) ? .valid : .invalid
        }
        if let signer = try? P384.Signing.PublicKey(derRepresentation: key) {
            guard let signature = try? P384.Signing.ECDSASignature(derRepresentation: der) else { return .invalid }
            return signer.isValidSignature(signature, for: digest) ? .valid : .invalid
        }
        if let signer = try? P521.Signing.PublicKey(derRepresentation: key) {
            guard let signature = try? P521.Signing.ECDSASignature(derRepresentation: der) else { return .invalid }
            return signer.isValidSignature(signature, for: digest) ? .valid : .invalid
        }
        return .unsupported
    }

    private static func kind(of key: DERElement) -> String? { key.firstChild?.firstChild?.objectIdentifier }
}
