/// The chains of intermediate CAs that verified handshakes have used.
///
/// NIOSSL exposes only the client's own certificate after a handshake, and a resumed session presents no chain. These
/// paths identify the connected clients that are affected when a reloaded list revokes a CA.
package struct IntermediatePaths: Sendable {
    private static let countMax: Int = 4096
    private static let countPerNameMax: Int = 16

    /// The paths, keyed by the `CertificateName.key` of their last CA.
    private var paths: [[[UInt8]]: [[PeerCertificate]]] = [:]
    private var count: Int = 0

    package init() {}

    /// Records a path that starts below the root. At the limit, the path is not recorded, so it is checked for
    /// revocation only in handshakes.
    package mutating func insert(_ path: [PeerCertificate]) {
        guard let name: [[UInt8]] = path.last?.subjectName.key, self.count < Self.countMax else { return }
        let known: [[PeerCertificate]] = self.paths[name] ?? []
        guard known.count < Self.countPerNameMax else { return }
        for other in known where other.elementsEqual(path, by: { $0.signed.body.encoded == $1.signed.body.encoded }) {
            return
        }
        self.paths[name] = known + [path]
        self.count += 1
    }

    /// Whether every known path to a certificate contains a revoked CA.
    package func areRevoked(for certificate: PeerCertificate, by list: RevocationList) -> Bool {
        var revoked: [PeerCertificate] = []
        var valid: [PeerCertificate] = []
        for path in self.paths[certificate.issuer.key] ?? [] {
            guard let issuer: PeerCertificate = path.last else { continue }
            if path.contains(where: { list.contains($0) }) { revoked.append(issuer) } else { valid.append(issuer) }
        }
        // A revoked CA is often replaced by one with the same name, so identify the issuer by the signature.
        guard revoked.contains(where: { certificate.isIssued(by: $0) }) else { return false }
        return !valid.contains(where: { certificate.isIssued(by: $0) })
    }
}
