package import DunlinFiles
package import NIOSSL
import Support

/// Reads certificates and keys in PEM, from files or memory, with errors that name the source.
package enum TLSFiles {
    private static let bytesMax = 16 * 1024 * 1024
    /// Limits the number of keys times the number of certificates, because each key is tried with each certificate.
    private static let pairsMax: Int = 2000

    /// - Parameter what: the purpose of the certificates in messages, such as "CA".
    /// - Returns: at least one certificate.
    package static func certificates(_ source: PEMSource, what: String) throws(TLSFileError) -> [NIOSSLCertificate] {
        let file = try Self.read(source, what: what)
        var certificates: [NIOSSLCertificate] = []
        for block in file.blocks where ["CERTIFICATE", "X509 CERTIFICATE", "TRUSTED CERTIFICATE"].contains(block.label)
        {
            do {
                certificates += try NIOSSLCertificate.fromPEMBytes(Array(try block.text().utf8))
            } catch {
                throw Self.wrong(what, source, (error as? AccessFileError ?? block.corrupt).description)
            }
        }
        guard !certificates.isEmpty else { throw Self.holdsNo("certificate", what, source, file) }
        return certificates
    }

    /// A certificate with its chain, in the right order, and the key that belongs to it.
    ///
    /// The certificates and the key may share one file, which may hold several keys, and certificates in any order.
    ///
    /// - Parameter caCertificates: CA certificates that supply any intermediates missing from the chain.
    package static func identity(
        certificate: PEMSource,
        privateKey: PEMSource,
        caCertificates: [NIOSSLCertificate] = [],
        what: String
    ) throws(TLSFileError) -> (chain: [NIOSSLCertificate], key: NIOSSLPrivateKey) {
        let certificates = try Self.certificates(certificate, what: what)
        let keys: [NIOSSLPrivateKey] = try Self.privateKeys(privateKey)
        guard keys.count * certificates.count <= Self.pairsMax else {
            throw Self.wrong("private key", privateKey, "too many keys; keep only the certificate's key")
        }
        // A certificate that cannot serve, such as a CA's with a restricted key usage, is selected only if none matches.
        // Its error is reported when it is used.
        for wanted in [Pairing.matches, .isUnusable] {
            for key in keys {
                guard let own = certificates.first(where: { Self.pairing(key, $0) == wanted }) else { continue }
                let chain: [NIOSSLCertificate] = CertificateChain.ordered(certificates, from: own)
                return (CertificateChain.completed(chain, from: caCertificates), key)
            }
        }
        throw TLSFileError(
            "the private key in \(privateKey) does not match the certificate in \(certificate)"
        )
    }

    /// Creates a TLS context. `certificate` is used only in the error message.
    package static func makeContext(
        _ configuration: TLSConfiguration,
        certificate: PEMSource
    ) throws(TLSFileError) -> NIOSSLContext {
        do {
            return try NIOSSLContext(configuration: configuration)
        } catch {
            throw TLSFileError("the certificate in \(certificate) cannot be used: \(plainDescription(of: error))")
        }
    }

    /// - Returns: at least one key.
    private static func privateKeys(_ source: PEMSource) throws(TLSFileError) -> [NIOSSLPrivateKey] {
        let what = "private key"
        let file = try Self.read(source, what: what)
        let blocks = file.blocks.filter { $0.label.hasSuffix("PRIVATE KEY") }
        var keys: [NIOSSLPrivateKey] = []
        var reason: String?
        for block in blocks {
            if block.isEncrypted {
                let path: String = source.path ?? "OLD"
                reason =
                    reason ?? "the key is encrypted; remove the passphrase with 'openssl pkey -in \(path) -out NEW'"
                continue
            }
            do {
                keys.append(try NIOSSLPrivateKey(bytes: Array(try block.text().utf8), format: .pem))
            } catch {
                reason = reason ?? (error as? AccessFileError ?? block.corrupt).description
            }
        }
        if keys.isEmpty, let reason { throw Self.wrong(what, source, reason) }
        guard !keys.isEmpty else { throw Self.holdsNo("private key", what, source, file) }
        return keys
    }

    private enum Pairing {
        case matches, differs, isUnusable
    }

    private static func pairing(_ key: NIOSSLPrivateKey, _ certificate: NIOSSLCertificate) -> Pairing {
        do {
            let pair = TLSConfiguration.makeServerConfiguration(
                certificateChain: [.certificate(certificate)],
                privateKey: .privateKey(key)
            )
            _ = try NIOSSLContext(configuration: pair)
            return .matches
        } catch NIOSSLError.failedToLoadPrivateKey {
            return .differs
        } catch {
            return .isUnusable
        }
    }

    private static func read(_ source: PEMSource, what: String) throws(TLSFileError) -> PEMFile {
        do throws(AccessFileError) {
            return try PEMFile(contents: source.read(bytesMax: Self.bytesMax))
        } catch {
            throw TLSFileError("\(source.name(as: what)) cannot be read: \(error)")
        }
    }

    private static func wrong(_ what: String, _ source: PEMSource, _ reason: String) -> TLSFileError {
        TLSFileError("\(source.name(as: what)) cannot be used: \(reason)")
    }

    /// The error for a file that lacks the expected content. It lists what the file has instead, which often reveals
    /// that two files were swapped.
    private static func holdsNo(_ wanted: String, _ what: String, _ source: PEMSource, _ file: PEMFile) -> TLSFileError
    {
        let hint =
            file.blocks.isEmpty
            ? "expected a line like '-----BEGIN \(wanted.uppercased())-----'; convert other formats with openssl"
            : "found \(file.labels)"
        return TLSFileError("\(source.name(as: what)) contains no PEM \(wanted): \(hint)")
    }
}
