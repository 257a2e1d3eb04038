import Support

/// Percent-encoding of bytes (RFC 3986, section 2.1).
enum PercentEncoding {
    /// Encodes all but the unreserved characters.
    static func encode(_ bytes: [UInt8]) -> String {
        var text: String = ""
        for byte in bytes {
            let character: Character = Character(Unicode.Scalar(byte))
            if character.isASCII, character.isLetter || character.isNumber || "-._~".contains(character) {
                text.append(character)
            } else {
                text += "%" + byte.paddedHex(uppercase: true)
            }
        }
        return text
    }

    /// - Returns: nil if a percent sign is not followed by two hexadecimal digits.
    static func decode(_ text: Substring) -> [UInt8]? {
        var bytes: [UInt8] = []
        var rest: Substring = text
        while let character: Character = rest.popFirst() {
            guard character == "%" else {
                bytes += character.utf8
                continue
            }
            guard let high: Int = rest.popFirst()?.hexDigitValue, let low: Int = rest.popFirst()?.hexDigitValue else {
                return nil
            }
            bytes.append(UInt8(high * 16 + low))
        }
        return bytes
    }
}
