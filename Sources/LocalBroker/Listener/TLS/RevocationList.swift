import SwiftASN1
import X509

/// The certificates that their authorities have revoked. (RFC 5280, section 5.1)
///
/// The file is trusted as the one of the authorities is, so signatures are not checked. Nor are dates: a list that nobody has
/// renewed still keeps out whom it names, and nobody else.
struct RevocationList: Sendable {
    /// By the issuer's name as text, which is the same for all kinds of string that it may be written in.
    private var serialNumbers: [String: Set<[UInt8]>] = [:]

    /// Reads lists in PEM, or one in DER.
    init(file path: String) throws(TLSFileError) {
        do throws(AccessFileError) {
            let bytes = try FileContents.read(path)
            guard !self.add(der: bytes) else { return }
            let blocks = PEMFile(FileText.decode(bytes)).blocks.filter { $0.label == "X509 CRL" }
            guard !blocks.isEmpty else {
                throw AccessFileError(
                    "no revocation list found; expected DER, or PEM starting with '-----BEGIN X509 CRL-----'"
                )
            }
            for block in blocks where !self.add(der: try block.content()) { throw block.damaged }
        } catch {
            throw TLSFileError("the revocation list \(path) cannot be used: \(error)")
        }
    }

    /// - Returns: false if it is no list.
    private mutating func add(der bytes: [UInt8]) -> Bool {
        // Behind the version, if there is one: algorithm, issuer, one or two dates, the certificates if there are any.
        let all = (try? DER.parse(bytes))?.children.first?.children ?? []
        let fields = Array(all.drop { $0.identifier == .integer })
        guard fields.count >= 3, [.utcTime, .generalizedTime].contains(fields[2].identifier),
            let issuer = try? DistinguishedName(derEncoded: fields[1])
        else { return false }
        let entries = fields.dropFirst(3).first { $0.identifier == .sequence }?.children ?? []
        let numbers = entries.compactMap { $0.children.first.map { Array($0.encodedBytes) } }
        self.serialNumbers["\(issuer)", default: []].formUnion(numbers)
        return true
    }

    func contains(_ certificate: PeerCertificate) -> Bool {
        self.serialNumbers["\(certificate.issuer)"]?.contains(Array(certificate.serialNumber)) ?? false
    }
}
