package import NIOSSL

/// The fields of a certificate that identify its subject and link it to its issuer.
///
/// Only these fields are parsed, because swift-certificates rejects some certificates that BoringSSL has verified.
package struct PeerCertificate: Sendable {
    let signed: SignedDocument
    let serialNumber: ArraySlice<UInt8>
    let issuer: CertificateName
    let subjectName: CertificateName
    /// The SubjectPublicKeyInfo.
    let publicKey: DERElement
    private let extensions: DERElement?

    /// Returns nil if the certificate cannot be parsed. (RFC 5280, section 4.1)
    package init?(der bytes: [UInt8]) {
        guard let signed: SignedDocument = SignedDocument(bytes) else { return nil }
        var fields: [DERElement] = signed.body.children(limit: 10)
        // The version comes first, if it is not 1.
        if fields.first?.tag == DERElement.Tag.explicit(0) { fields.removeFirst() }
        guard fields.count > 5, let issuer: CertificateName = CertificateName(fields[2]),
            let subject: CertificateName = CertificateName(fields[4])
        else { return nil }
        self.signed = signed
        self.serialNumber = fields[0].content
        self.issuer = issuer
        self.subjectName = subject
        self.publicKey = fields[5]
        self.extensions = fields.first(where: { $0.tag == DERElement.Tag.explicit(3) })?.firstChild
    }

    package init?(_ certificate: NIOSSLCertificate) {
        // BoringSSL can encode any certificate that it has parsed.
        guard let bytes: [UInt8] = try? certificate.toDERBytes() else { return nil }
        self.init(der: bytes)
    }

    package var commonName: String? { self.subjectName.commonName }

    package var subject: String? { self.subjectName.text }

    package var isSelfIssued: Bool { self.issuer.key == self.subjectName.key }

    /// Whether `ca` issued this certificate. If the signature algorithm is unsupported, only the names are compared.
    func isIssued(by ca: PeerCertificate) -> Bool {
        self.issuer.key == ca.subjectName.key && self.signed.verify(with: ca.publicKey) != .invalid
    }

    /// The OCTET STRING that wraps the value of an extension; nil if the extension is absent.
    func extensionValue(_ identifier: String) -> DERElement? {
        let all: [DERElement] = self.extensions?.children() ?? []
        return all.first(where: { $0.firstChild?.objectIdentifier == identifier })?.children().last
    }
}
