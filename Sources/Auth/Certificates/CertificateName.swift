import Support

/// The subject or issuer of a certificate, in any of the string types that CAs use. (RFC 5280, section 4.1.2.4)
struct CertificateName: Sendable {
    private struct Attribute: Sendable {
        let type: DERElement
        let value: DERElement
    }

    private let components: [[Attribute]]
    /// A comparison key that is equal for names that TLS libraries treat as equal. It ignores string types, ASCII case
    /// and extra whitespace.
    let key: [[UInt8]]

    init?(_ element: DERElement) {
        guard element.tag == DERElement.Tag.sequence else { return nil }
        var components: [[Attribute]] = []
        var key: [[UInt8]] = []
        for component in element.children() {
            var attributes: [Attribute] = []
            for pair in component.children() {
                let parts: [DERElement] = pair.children(limit: 2)
                guard parts.count == 2 else { return nil }
                attributes.append(Attribute(type: parts[0], value: parts[1]))
            }
            components.append(attributes)
            let keys: [[UInt8]] = attributes.map(Self.normalized)
            key.append(contentsOf: keys.sorted { $0.lexicographicallyPrecedes($1) })
        }
        self.components = components
        self.key = key
    }

    /// The last, most specific common name; nil if it is missing, is empty or contains a NUL.
    var commonName: String? {
        let attributes: [Attribute] = self.components.flatMap { $0 }
        guard let value: DERElement = attributes.last(where: { $0.type.objectIdentifier == "2.5.4.3" })?.value else {
            return nil
        }
        // mosquitto uses the bytes unchanged, and older tools put UTF-8 into a TeletexString.
        let unchanged: String? =
            value.tag == DERElement.Tag.teletexString ? String(validating: value.content, as: UTF8.self) : nil
        guard let name: String = unchanged ?? Self.decode(value), !name.isEmpty, !name.utf8.contains(0) else {
            return nil
        }
        return name
    }

    /// The name in OpenSSL's RFC 2253 format, which mosquitto uses for user names; nil if it is empty or malformed.
    var text: String? {
        var texts: [String] = []
        for component in self.components.reversed() {
            let attributes: [String] = component.reversed().compactMap(Self.format)
            guard attributes.count == component.count else { return nil }
            texts.append(attributes.joined(separator: "+"))
        }
        return texts.isEmpty ? nil : texts.joined(separator: ",")
    }

    /// Returns nil if the value is not a valid string. Like OpenSSL, reads single-byte strings as Latin-1.
    private static func decode(_ value: DERElement) -> String? {
        let width: Int
        switch value.tag {
        case DERElement.Tag.utf8String: return String(validating: value.content, as: UTF8.self)
        case DERElement.Tag.numericString, DERElement.Tag.printableString, DERElement.Tag.teletexString,
            DERElement.Tag.ia5String, DERElement.Tag.visibleString:
            width = 1
        case DERElement.Tag.bmpString: width = 2
        case DERElement.Tag.universalString: width = 4
        default: return nil
        }
        guard value.content.count.isMultiple(of: width) else { return nil }
        var text: String = ""
        for start in stride(from: value.content.startIndex, to: value.content.endIndex, by: width) {
            var code: UInt32 = 0
            for byte in value.content[start..<(start + width)] { code = code << 8 | UInt32(byte) }
            guard let scalar: Unicode.Scalar = Unicode.Scalar(code) else { return nil }
            text.unicodeScalars.append(scalar)
        }
        return text
    }

    private static func normalized(_ attribute: Attribute) -> [UInt8] {
        var key: [UInt8] = Array(attribute.type.encoded)
        guard let text: String = Self.decode(attribute.value) else { return key + Array(attribute.value.encoded) }
        var startsWord: Bool = true
        for byte in text.utf8 {
            if byte == 0x20 || (byte >= 0x09 && byte <= 0x0D) {
                startsWord = true
                continue
            }
            if startsWord { key.append(0x20) }
            startsWord = false
            let isUppercase: Bool = byte >= UInt8(ascii: "A") && byte <= UInt8(ascii: "Z")
            key.append(isUppercase ? byte | 0x20 : byte)
        }
        return key
    }

    private static func format(_ attribute: Attribute) -> String? {
        guard let identifier: String = attribute.type.objectIdentifier else { return nil }
        let label: String? = Self.labels[identifier]
        var text: String = "\(label ?? identifier)="
        guard label != nil, let value: String = Self.decode(attribute.value) else {
            let digits: [String] = attribute.value.encoded.map { $0.paddedHex(uppercase: true) }
            return "\(text)#\(digits.joined())"
        }
        for (index, byte) in value.utf8.enumerated() {
            guard byte >= 0x20, byte <= 0x7E else {
                text += "\\" + byte.paddedHex(uppercase: true)
                continue
            }
            let isLeading: Bool = index == 0 && "# ".utf8.contains(byte)
            let isTrailing: Bool = index == value.utf8.count - 1 && byte == 0x20
            if isLeading || isTrailing || ",+\"\\<>;".utf8.contains(byte) { text += "\\" }
            text.unicodeScalars.append(Unicode.Scalar(byte))
        }
        return text
    }

    /// OpenSSL's short names.
    private static let labels: [String: String] = [
        "2.5.4.3": "CN", "2.5.4.4": "SN", "2.5.4.5": "serialNumber", "2.5.4.6": "C", "2.5.4.7": "L", "2.5.4.8": "ST",
        "2.5.4.9": "street", "2.5.4.10": "O", "2.5.4.11": "OU", "2.5.4.12": "title", "2.5.4.13": "description",
        "2.5.4.15": "businessCategory", "2.5.4.16": "postalAddress", "2.5.4.17": "postalCode",
        "2.5.4.18": "postOfficeBox", "2.5.4.19": "physicalDeliveryOfficeName", "2.5.4.20": "telephoneNumber",
        "2.5.4.41": "name", "2.5.4.42": "GN", "2.5.4.43": "initials", "2.5.4.44": "generationQualifier",
        "2.5.4.45": "x500UniqueIdentifier", "2.5.4.46": "dnQualifier", "2.5.4.51": "houseIdentifier",
        "2.5.4.54": "dmdName", "2.5.4.65": "pseudonym", "2.5.4.72": "role", "2.5.4.97": "organizationIdentifier",
        "1.2.840.113549.1.9.1": "emailAddress", "1.2.840.113549.1.9.2": "unstructuredName",
        "1.2.840.113549.1.9.8": "unstructuredAddress", "0.9.2342.19200300.100.1.1": "UID",
        "0.9.2342.19200300.100.1.3": "mail", "0.9.2342.19200300.100.1.25": "DC", "0.9.2342.19200300.100.1.44": "uid",
        "1.3.6.1.4.1.311.60.2.1.1": "jurisdictionL", "1.3.6.1.4.1.311.60.2.1.2": "jurisdictionST",
        "1.3.6.1.4.1.311.60.2.1.3": "jurisdictionC",
    ]
}
