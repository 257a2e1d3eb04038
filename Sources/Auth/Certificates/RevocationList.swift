import DunlinFiles
import Support

/// The certificates that their authorities have revoked. (RFC 5280, section 5.1)
///
/// A list with a wrong signature is an error. A list that has expired or cannot be verified is applied with a warning,
/// because ignoring it would admit revoked clients.
package struct RevocationList: Sendable {
    private struct Summary: Sendable {
        let issuer: String
        let expirySeconds: Int?
        /// Why the signature was not verified, and what to do.
        let caveat: String?
    }

    private static let entriesMax: Int = 1_000_000
    /// How many keys of CAs with the same name are tried for one list.
    private static let signersMax: Int = 8

    private let path: String
    /// The revoked serial numbers, keyed by the issuer's `CertificateName.key`.
    private var serialNumbers: [[[UInt8]]: Set<[UInt8]>] = [:]
    private var entryCount: Int = 0
    private var summaries: [Summary] = []

    /// Reads lists in PEM, or one in DER.
    package init(file path: String, caCertificates: [PeerCertificate]) throws(TLSFileError) {
        self.path = path
        do throws(AccessFileError) {
            try self.read(FileContents.read(path), caCertificates)
        } catch {
            throw TLSFileError("the revocation list \(path) cannot be used: \(error)")
        }
    }

    package func contains(_ certificate: PeerCertificate) -> Bool {
        self.serialNumbers[certificate.issuer.key]?.contains(Array(certificate.serialNumber)) ?? false
    }

    package func warnings(nowSeconds: Int) -> [String] {
        var warnings: [String] = []
        for summary in self.summaries {
            let name: String = "the revocation list of '\(summary.issuer)' in \(self.path)"
            if let caveat: String = summary.caveat { warnings.append("\(name) \(caveat)") }
            if let expiry: Int = summary.expirySeconds, expiry <= nowSeconds {
                warnings.append("\(name) has expired; it still applies but may lack recent revocations; renew it")
            }
        }
        return abridged(warnings)
    }

    private mutating func read(_ bytes: [UInt8], _ caCertificates: [PeerCertificate]) throws(AccessFileError) {
        if let list: RevocationDocument = RevocationDocument(der: bytes) { return try self.add(list, caCertificates) }
        let file: PEMFile = try PEMFile(contents: bytes)
        for block in file.blocks where block.label == "X509 CRL" {
            let content: [UInt8] = try block.content()
            guard let list: RevocationDocument = RevocationDocument(der: content) else { throw block.corrupt }
            try self.add(list, caCertificates)
        }
        guard !self.summaries.isEmpty else {
            throw AccessFileError(
                "no revocation list found; expected DER, or PEM starting with '-----BEGIN X509 CRL-----'"
            )
        }
    }

    private mutating func add(_ list: RevocationDocument, _ caCertificates: [PeerCertificate]) throws(AccessFileError) {
        let issuer: String = (list.issuer.text ?? "").logged
        let caveat: String? = try Self.verify(list, issuer: issuer, caCertificates)
        self.summaries.append(Summary(issuer: issuer, expirySeconds: list.expirySeconds, caveat: caveat))
        var numbers: Set<[UInt8]> = self.serialNumbers.removeValue(forKey: list.issuer.key) ?? []
        var rest: ArraySlice<UInt8> = list.entries
        while !rest.isEmpty {
            guard let entry: DERElement = DERElement(rest), let number: DERElement = entry.firstChild else {
                throw AccessFileError("the list of '\(issuer)' has a corrupt entry")
            }
            self.entryCount += 1
            guard self.entryCount <= Self.entriesMax else {
                throw AccessFileError("too many revoked certificates; the maximum is \(Self.entriesMax)")
            }
            numbers.insert(Array(number.content))
            rest = rest.dropFirst(entry.encoded.count)
        }
        self.serialNumbers[list.issuer.key] = numbers
    }

    /// - Returns: nil if the signature is valid, or the reason why it cannot be verified.
    /// - Throws: `AccessFileError` if the signature is wrong.
    private static func verify(
        _ list: RevocationDocument,
        issuer: String,
        _ caCertificates: [PeerCertificate]
    ) throws(AccessFileError) -> String? {
        let consequence: String = "it is applied without verifying its signature"
        var tried: Set<ArraySlice<UInt8>> = []
        var isUnsupported: Bool = false
        for ca in caCertificates where ca.subjectName.key == list.issuer.key {
            guard tried.insert(ca.publicKey.encoded).inserted else { continue }
            guard tried.count <= Self.signersMax else {
                return "matches more than \(Self.signersMax) CAs; \(consequence); remove unused CAs from the CA file"
            }
            switch list.signed.verify(with: ca.publicKey) {
            case .valid: return nil
            case .unsupported: isUnsupported = true
            case .invalid: break
            }
        }
        if tried.isEmpty {
            return "matches no configured CA; \(consequence); add its issuer to the CA file or remove the list"
        }
        if isUnsupported { return "uses an unsupported signature algorithm; \(consequence)" }
        throw AccessFileError(
            "the signature of the list of '\(issuer)' does not match that CA's key; obtain a new list from the CA"
        )
    }
}
