import NIOSSL
import SwiftASN1
import X509

/// Orders a chain of certificates as TLS needs it: each is followed by the one that signed it.
enum CertificateChain {
    struct Names: Equatable {
        var subject: DistinguishedName
        var issuer: DistinguishedName
    }

    /// - Returns: the chain that begins with `own`, without duplicates, followed by any unrelated certificates. If a
    ///   certificate cannot be parsed, the others keep their order.
    static func ordered(_ certificates: [NIOSSLCertificate], from own: NIOSSLCertificate) -> [NIOSSLCertificate] {
        var unique = [own]
        for certificate in certificates where !unique.contains(certificate) { unique.append(certificate) }
        let names = unique.compactMap { certificate in
            // BoringSSL accepts some certificates that swift-certificates cannot read.
            (try? certificate.toDERBytes()).flatMap { try? Certificate(derEncoded: $0) }.map {
                Names(subject: $0.subject, issuer: $0.issuer)
            }
        }
        return names.count == unique.count ? Self.order(names).map { unique[$0] } : unique
    }

    private static let intermediatesMax: Int = 10

    /// Adds the intermediate CAs that an ordered chain lacks. The root is left out, because clients must have it
    /// already.
    static func completed(_ chain: [NIOSSLCertificate], from caCertificates: [NIOSSLCertificate]) -> [NIOSSLCertificate]
    {
        guard !caCertificates.isEmpty, let own: NIOSSLCertificate = chain.first,
            var current: PeerCertificate = PeerCertificate(own)
        else { return chain }
        // A renewed CA may be listed alongside its expired predecessor.
        let newestFirst: [NIOSSLCertificate] = caCertificates.sorted { $0.notValidAfter > $1.notValidAfter }
        var candidates: [Candidate] = []
        for certificate in chain + newestFirst {
            guard let fields: PeerCertificate = PeerCertificate(certificate) else { continue }
            candidates.append(Candidate(certificate: certificate, fields: fields))
        }
        var path: [NIOSSLCertificate] = [own]
        while path.count <= Self.intermediatesMax {
            let issuers: [Candidate] = candidates.filter { current.isIssued(by: $0.fields) }
            guard !issuers.contains(where: { $0.fields.isSelfIssued }),
                let next: Candidate = issuers.first(where: { !path.contains($0.certificate) })
            else { break }
            path.append(next.certificate)
            current = next.fields
        }
        let others: [NIOSSLCertificate] = chain.filter { !path.contains($0) }
        return path + others
    }

    private struct Candidate {
        let certificate: NIOSSLCertificate
        let fields: PeerCertificate
    }

    /// The indices of the certificates in the chain that begins with the first.
    static func order(_ names: [Names]) -> [Int] {
        var rest = Array(names.indices)
        var order: [Int] = []
        while !rest.isEmpty {
            let next = order.last.flatMap { last in rest.firstIndex { names[$0].subject == names[last].issuer } }
            order.append(rest.remove(at: next ?? rest.startIndex))
        }
        return order
    }
}
