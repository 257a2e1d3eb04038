import ArgumentParser
import Crypto
import CryptoExtras
import SwiftASN1
import X509

/// The private key of a site's CA or of its hosts.
struct SiteKey {
    enum Kind: String, ExpressibleByArgument, CaseIterable {
        case ecdsa
        case rsa
    }

    let value: Certificate.PrivateKey
    /// The key in PEM format.
    let text: String

    var publicKey: Certificate.PublicKey { self.value.publicKey }
    var kind: Kind { _RSA.Signing.PublicKey(self.publicKey) == nil ? .ecdsa : .rsa }

    /// - Returns: nil if the text is not a private key.
    init?(text: String?) {
        guard let text, let value = try? Certificate.PrivateKey(pemEncoded: text) else { return nil }
        (self.value, self.text) = (value, text)
    }

    init(generating kind: Kind) throws {
        switch kind {
        case .ecdsa: self.value = Certificate.PrivateKey(P256.Signing.PrivateKey())
        case .rsa: self.value = Certificate.PrivateKey(try _RSA.Signing.PrivateKey(keySize: .bits2048))
        }
        self.text = try self.value.serializeAsPEM().pemString + "\n"
    }

    /// The key in a file, or a new one of the given kind if the file has no usable key.
    static func read(at path: String, orGenerate kind: Kind) throws -> SiteKey {
        try SiteKey(text: SiteLayout.text(path)) ?? SiteKey(generating: kind)
    }
}
