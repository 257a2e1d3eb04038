import SwiftASN1

/// A DER value whose children are located on demand.
///
/// SwiftASN1 builds the whole tree first, at about 100 bytes per value, which is gigabytes for a large revocation list.
struct DERElement: Sendable {
    enum Tag {
        static let integer: UInt8 = 0x02
        static let objectIdentifier: UInt8 = 0x06
        static let utf8String: UInt8 = 0x0C
        static let numericString: UInt8 = 0x12
        static let printableString: UInt8 = 0x13
        static let teletexString: UInt8 = 0x14
        static let ia5String: UInt8 = 0x16
        static let utcTime: UInt8 = 0x17
        static let generalizedTime: UInt8 = 0x18
        static let visibleString: UInt8 = 0x1A
        static let universalString: UInt8 = 0x1C
        static let bmpString: UInt8 = 0x1E
        static let sequence: UInt8 = 0x30

        static func explicit(_ number: UInt8) -> UInt8 { 0xA0 | number }
        static func implicit(_ number: UInt8) -> UInt8 { 0x80 | number }
    }

    let tag: UInt8
    /// The tag, length and content.
    let encoded: ArraySlice<UInt8>
    let content: ArraySlice<UInt8>

    /// Reads the value at the start of `bytes`; nil if it is truncated or uses a form that X.509 does not.
    init?(_ bytes: ArraySlice<UInt8>) {
        var rest: ArraySlice<UInt8> = bytes
        guard let tag: UInt8 = rest.popFirst(), tag & 0x1F != 0x1F, let first: UInt8 = rest.popFirst() else {
            return nil
        }
        var length: Int = Int(first)
        if first >= 0x80 {
            let digits: Int = Int(first & 0x7F)
            guard digits >= 1, digits <= 4, digits <= rest.count else { return nil }
            length = 0
            for byte in rest.prefix(digits) { length = length << 8 | Int(byte) }
            rest = rest.dropFirst(digits)
        }
        guard length >= 0, length <= rest.count else { return nil }
        self.tag = tag
        self.content = rest.prefix(length)
        self.encoded = bytes[..<(rest.startIndex + length)]
    }

    /// The values in the content, up to the first malformed one.
    func children(limit: Int = .max) -> [DERElement] {
        var children: [DERElement] = []
        var rest: ArraySlice<UInt8> = self.content
        while children.count < limit, let child: DERElement = DERElement(rest) {
            children.append(child)
            rest = rest.dropFirst(child.encoded.count)
        }
        return children
    }

    var firstChild: DERElement? { DERElement(self.content) }

    var isTime: Bool { self.tag == Tag.utcTime || self.tag == Tag.generalizedTime }

    /// The value in dotted form; nil if it is not a valid object identifier.
    var objectIdentifier: String? {
        guard self.tag == Tag.objectIdentifier, self.content.count <= 128,
            let node: ASN1Node = try? DER.parse(self.encoded),
            let identifier: ASN1ObjectIdentifier = try? ASN1ObjectIdentifier(derEncoded: node)
        else { return nil }
        return identifier.description
    }
}
