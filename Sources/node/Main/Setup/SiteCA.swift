import NIOCore
import Support
import SwiftASN1
import X509

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

/// The site's certificate authority (CA), which issues each host's certificate.
struct SiteCA {
    /// What a host's certificate is valid for.
    struct Scope: Equatable {
        /// Unlimited validity. It begins in 1970, so that a device without a clock accepts the certificate, and ends at
        /// the date that means "never" (RFC 5280, 4.1.2.5).
        static let always: ClosedRange<Date> =
            Date(timeIntervalSince1970: 0)...Date(timeIntervalSince1970: 253_402_300_799)

        var names: Set<GeneralName>
        var validity: ClosedRange<Date>

        /// - Parameter days: nil for no limit.
        init(hosts: [String], days: Int?) {
            self.names = Self.names(hosts)
            self.validity = days.map { Self.period(seconds: Double($0) * 86_400) } ?? Self.always
        }

        /// - Returns: nil if the text does not begin with a certificate.
        init?(ofCertificate text: String) {
            guard let certificate: Certificate = SiteCA.parse(text) else { return nil }
            // A malformed extension names no host.
            self.names = Set((try? certificate.extensions.subjectAlternativeNames).map(Array.init) ?? [])
            self.validity = certificate.notValidBefore...max(certificate.notValidBefore, certificate.notValidAfter)
        }

        /// The names in the order in which a certificate lists them. webpki 0.22 stops at the first DNS name that it
        /// considers malformed, such as an IPv4 address or `*.lan`, so ordinary names come first.
        var orderedNames: [GeneralName] {
            func rank(_ name: GeneralName) -> Int {
                guard case .dnsName(let text) = name else { return 3 }
                if text.split(separator: ".").last?.allSatisfy(\.isNumber) == true { return 2 }
                return text.hasPrefix("*") ? 1 : 0
            }
            return self.names.sorted { (rank($0), "\($0)") < (rank($1), "\($1)") }
        }

        var seconds: Double { self.validity.upperBound.timeIntervalSince(self.validity.lowerBound) }

        /// Whether the certificate lists one of the addresses or names. A listed name may have a domain appended.
        func covers(anyOf hosts: [String]) -> Bool {
            !self.names.isDisjoint(with: Self.names(hosts))
                || self.names.contains {
                    guard case .dnsName(let name) = $0 else { return false }
                    return hosts.contains { name.hasPrefix($0.lowercased() + ".") }
                }
        }

        /// A validity period that begins a day ago, for clients whose clocks show local time.
        static func period(seconds: Double) -> ClosedRange<Date> {
            let start = Date(timeIntervalSince1970: max(0, Date().timeIntervalSince1970.rounded(.down) - 86_400))
            return start...min(start + seconds, Self.always.upperBound)
        }

        /// The subject alternative names for these hosts. A node name that is not a valid DNS name is omitted.
        static func names(_ hosts: [String]) -> Set<GeneralName> {
            Self.includingAddressTexts(
                hosts.compactMap { (host: String) -> GeneralName? in
                    guard let address: SocketAddress = HostNetwork.literal(host) else {
                        return Self.isDNSName(host) ? .dnsName(host.lowercased()) : nil
                    }
                    // The bytes are copied inside the closure.
                    return .ipAddress(ASN1OctetString(contentBytes: address.withIPBytes { ArraySlice($0) }))
                }
            )
        }

        /// Adds each IPv4 address as a DNS name too, because BearSSL and mbedTLS 2 compare only those.
        static func includingAddressTexts(_ names: some Collection<GeneralName>) -> Set<GeneralName> {
            var all = Set(names)
            for case .ipAddress(let address) in names where address.bytes.count == 4 {
                all.insert(.dnsName(address.bytes.map { String($0) }.joined(separator: ".")))
            }
            return all
        }

        static func isDNSName(_ text: String) -> Bool {
            text.allSatisfy(\.isASCII) && HostName.isValid(text.dropFirst(text.hasPrefix("*.") ? 2 : 0))
        }
    }

    static let certificateName: String = "ca.pem"
    static let keyName: String = "ca.key"

    let certificateText: String
    let key: SiteKey
    private let certificate: Certificate

    /// - Returns: nil unless the texts are a certificate and its key.
    init?(certificate certificateText: String?, key keyText: String?) {
        guard let certificateText, let certificate: Certificate = Self.parse(certificateText),
            let key = SiteKey(text: keyText), key.publicKey == certificate.publicKey
        else { return nil }
        (self.certificateText, self.certificate, self.key) = (certificateText, certificate, key)
    }

    static func installed(in layout: SiteLayout) throws -> SiteCA? {
        SiteCA(
            certificate: try SiteLayout.text(layout.path(Self.certificateName)),
            key: try SiteLayout.text(layout.path(Self.keyName))
        )
    }

    static func notIssued(in layout: SiteLayout) -> SetupError {
        SetupError("this host has no certificate from a CA in \(layout.directory); renew it where it was issued")
    }

    /// Creates a CA, with the key of an interrupted attempt if there is one.
    init(newIn layout: SiteLayout, kind: SiteKey.Kind) throws {
        self.key = try SiteKey.read(at: layout.path(Self.keyName), orGenerate: kind)
        let identifier = SubjectKeyIdentifier(hash: self.key.publicKey)
        // The suffix makes the name unique, because a client that trusts several sites finds each CA by its name.
        let suffix: String = identifier.keyIdentifier.prefix(4).map { String($0, radix: 16) }.joined()
        let name = try DistinguishedName { CommonName("Dunlin site CA \(suffix)") }
        self.certificate = try Certificate(
            version: .v3,
            serialNumber: Self.newSerialNumber(),
            publicKey: self.key.publicKey,
            notValidBefore: Scope.always.lowerBound,
            notValidAfter: Scope.always.upperBound,
            issuer: name,
            subject: name,
            extensions: Certificate.Extensions {
                Critical(BasicConstraints.isCertificateAuthority(maxPathLength: 0))
                Critical(KeyUsage(keyCertSign: true, cRLSign: true))
                identifier
            },
            issuerPrivateKey: self.key.value
        )
        self.certificateText = try self.certificate.serializeAsPEM().pemString + "\n"
    }

    func hasIssued(_ text: String) -> Bool {
        Self.parse(text).map { self.key.publicKey.isValidSignature($0.signature, for: $0) } ?? false
    }

    /// Adds the files of the CA and of this host. A certificate that already has the scope, with its names in
    /// the right order, is kept.
    ///
    /// - Parameter sharedKey: the key of the site's other hosts. Without it, this host keeps its key.
    func add(
        to plan: inout FilePlan,
        host: String,
        _ scope: Scope,
        certificatePath: String,
        keyPath: String,
        sharedKey: SiteKey? = nil
    ) throws {
        let key = try sharedKey ?? SiteKey.read(at: keyPath, orGenerate: self.key.kind)
        var scope = scope
        scope.names = Scope.includingAddressTexts(scope.names)
        var text: String = try SiteLayout.text(certificatePath) ?? ""
        let old = Self.parse(text)
        let oldNames = (try? old?.extensions.subjectAlternativeNames).map(Array.init)
        if oldNames != scope.orderedNames || Scope(ofCertificate: text)?.validity != scope.validity
            || old?.publicKey != key.publicKey || !self.hasIssued(text)
        {
            text = try self.issue(to: host, key, scope).serializeAsPEM().pemString + "\n"
        }
        try plan.add(plan.layout.path(Self.keyName), self.key.text, .ownerOnly)
        try plan.add(plan.layout.path(Self.certificateName), self.certificateText, .everybody)
        try plan.add(keyPath, key.text)
        try plan.add(certificatePath, text)
    }

    private func issue(to host: String, _ key: SiteKey, _ scope: Scope) throws -> Certificate {
        let own: SubjectKeyIdentifier? = try self.certificate.extensions.subjectKeyIdentifier
        return try Certificate(
            version: .v3,
            serialNumber: Self.newSerialNumber(),
            publicKey: key.publicKey,
            notValidBefore: scope.validity.lowerBound,
            notValidAfter: scope.validity.upperBound,
            issuer: self.certificate.subject,
            subject: DistinguishedName { CommonName(String(host.prefix(64))) },
            extensions: Certificate.Extensions {
                Critical(BasicConstraints.notCertificateAuthority)
                // A device without elliptic curves encrypts the session's secret with the RSA key.
                Critical(KeyUsage(digitalSignature: true, keyEncipherment: key.kind == .rsa))
                try ExtendedKeyUsage([.serverAuth])
                SubjectAlternativeNames(scope.orderedNames)
                SubjectKeyIdentifier(hash: key.publicKey)
                AuthorityKeyIdentifier(keyIdentifier: own?.keyIdentifier)
            },
            issuerPrivateKey: self.key.value
        )
    }

    /// A random serial number. RFC 5280 (4.1.2.2) allows 20 bytes, including the one that DER may add for the sign.
    private static func newSerialNumber() -> Certificate.SerialNumber {
        Certificate.SerialNumber(bytes: Certificate.SerialNumber().bytes.suffix(19))
    }

    /// The first certificate of a chain; nil if there is none.
    private static func parse(_ text: String) -> Certificate? {
        let documents: [PEMDocument] = (try? PEMDocument.parseMultiple(pemString: text)) ?? []
        return documents.lazy.compactMap { try? Certificate(pemDocument: $0) }.first
    }
}
