import SwiftASN1
import X509

/// The identity in a client's certificate.
///
/// Only these fields are read. swift-certificates refuses some certificates as a whole that BoringSSL has verified.
struct PeerCertificate {
    let serialNumber: ArraySlice<UInt8>
    let issuer: DistinguishedName
    private let subjectName: DistinguishedName

    /// Nil if it cannot be read. (RFC 5280, section 4.1)
    init?(der bytes: [UInt8]) {
        // The version comes first, if it is not 1.
        let all = (try? DER.parse(bytes))?.children.first?.children ?? []
        let fields = Array(all.drop { $0.identifier != .integer })
        guard fields.count > 4, let issuer = try? DistinguishedName(derEncoded: fields[2]),
            let subject = try? DistinguishedName(derEncoded: fields[4])
        else { return nil }
        self.serialNumber = fields[0].encodedBytes
        self.issuer = issuer
        self.subjectName = subject
    }

    /// The common name in the subject; nil if there is none or it is empty. Of several the last, which is the most
    /// specific.
    var commonName: String? {
        let name = self.subjectName.joined().filter { $0.type == .RDNAttributeType.commonName }.last.flatMap {
            String($0.value)
        }
        return name?.isEmpty == true ? nil : name
    }

    /// The subject as OpenSSL writes it by RFC 2253, since rules for mosquitto name users so; nil if it is empty.
    var subject: String? {
        guard !self.subjectName.isEmpty else { return nil }
        return self.subjectName.reversed().map { $0.reversed().map(Self.text).joined(separator: "+") }.joined(
            separator: ","
        )
    }

    private static let attributeNames: [ASN1ObjectIdentifier: String] = [
        [2, 5, 4, 3]: "CN", [2, 5, 4, 4]: "SN", [2, 5, 4, 5]: "serialNumber", [2, 5, 4, 6]: "C", [2, 5, 4, 7]: "L",
        [2, 5, 4, 8]: "ST", [2, 5, 4, 9]: "street", [2, 5, 4, 10]: "O", [2, 5, 4, 11]: "OU", [2, 5, 4, 12]: "title",
        [2, 5, 4, 13]: "description", [2, 5, 4, 17]: "postalCode", [2, 5, 4, 41]: "name", [2, 5, 4, 42]: "GN",
        [1, 2, 840, 113_549, 1, 9, 1]: "emailAddress", [0, 9, 2342, 19_200_300, 100, 1, 1]: "UID",
        [0, 9, 2342, 19_200_300, 100, 1, 25]: "DC",
    ]

    private static func text(_ attribute: RelativeDistinguishedName.Attribute) -> String {
        let name = Self.attributeNames[attribute.type] ?? "\(attribute.type)"
        let bytes = Array((String(attribute.value) ?? "\(attribute.value)").utf8)
        let escaped = bytes.enumerated().map { index, byte -> String in
            guard (0x20...0x7e).contains(byte) else {
                return (byte < 0x10 ? "\\0" : "\\") + String(byte, radix: 16, uppercase: true)
            }
            let character = Character(Unicode.Scalar(byte))
            let isAtEdge = index == 0 && "# ".contains(character) || index == bytes.count - 1 && character == " "
            return isAtEdge || ",+\"\\<>;".contains(character) ? "\\\(character)" : String(character)
        }
        return "\(name)=\(escaped.joined())"
    }
}

extension ASN1Node {
    /// Empty for a primitive value.
    var children: [ASN1Node] { if case .constructed(let nodes) = self.content { Array(nodes) } else { [] } }
}
