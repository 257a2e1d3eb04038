/// A search pattern for client identifiers. Plain text matches any part of an identifier. With `*` (any characters) or
/// `?` (one character), the pattern must match the whole identifier. Matching is case-sensitive, as in MQTT.
package struct IdentifierPattern: Sendable {
    private enum Element: Equatable {
        case byte(UInt8)
        case anyCharacter
        case anyCharacters
    }

    private let elements: [Element]

    package init(_ text: String) {
        let elements = text.utf8.map { byte -> Element in
            switch byte {
            case UInt8(ascii: "*"): .anyCharacters
            case UInt8(ascii: "?"): .anyCharacter
            default: .byte(byte)
            }
        }
        let isPart = elements.allSatisfy { $0 != .anyCharacter && $0 != .anyCharacters }
        self.elements = isPart ? [.anyCharacters] + elements + [.anyCharacters] : elements
    }

    /// Whether an identifier, in UTF-8, matches. Only the last `*` is ever tried again, so the time is at most
    /// proportional to the product of both lengths.
    func matches(_ identifier: UnsafeRawBufferPointer) -> Bool {
        var element = 0
        var position = 0
        /// After the last `*`: the element to continue with, and how far the `*` reaches.
        var retry: (element: Int, position: Int)?
        while position < identifier.count {
            switch element < self.elements.count ? self.elements[element] : nil {
            case .anyCharacters?:
                element += 1
                retry = (element, position)
                continue
            case .anyCharacter?:
                position = Self.end(ofCharacterAt: position, in: identifier)
                element += 1
                continue
            case .byte(identifier[position])?:
                position += 1
                element += 1
                continue
            case .byte?, nil: break
            }
            guard let last = retry else { return false }
            position = Self.end(ofCharacterAt: last.position, in: identifier)
            element = last.element
            retry = (element, position)
        }
        return self.elements[element...].allSatisfy { $0 == .anyCharacters }
    }

    private static func end(ofCharacterAt start: Int, in identifier: UnsafeRawBufferPointer) -> Int {
        var end = start + 1
        while end < identifier.count, identifier[end] & 0b1100_0000 == 0b1000_0000 { end += 1 }
        return end
    }
}
