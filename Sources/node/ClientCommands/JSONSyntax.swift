/// Checks whether bytes are valid JSON (RFC 8259). `JSONDecoder` is unsuitable, because it validates only the values
/// that it is asked to decode.
///
/// Devices often format JSON by hand, so trailing commas are accepted.
struct JSONSyntax {
    private static let depthMax = 512

    private var rest: ArraySlice<UInt8>

    static func isValid(_ bytes: [UInt8]) -> Bool {
        var syntax = JSONSyntax(rest: bytes[...])
        return String(validating: bytes, as: UTF8.self) != nil && syntax.takeValue(depth: 0) && syntax.rest.isEmpty
    }

    private mutating func takeValue(depth: Int) -> Bool {
        self.skipBlanks()
        defer { self.skipBlanks() }
        if self.take("[") { return self.takeItems(until: "]", areNamed: false, depth: depth + 1) }
        if self.take("{") { return self.takeItems(until: "}", areNamed: true, depth: depth + 1) }
        if self.take("\"") { return self.takeRestOfString() }
        return self.take("true") || self.take("false") || self.take("null") || self.takeNumber()
    }

    private mutating func takeItems(until end: String, areNamed: Bool, depth: Int) -> Bool {
        guard depth <= Self.depthMax else { return false }
        repeat {
            self.skipBlanks()
            if self.take(end) { return true }
            if areNamed {
                guard self.take("\""), self.takeRestOfString() else { return false }
                self.skipBlanks()
                guard self.take(":") else { return false }
            }
            guard self.takeValue(depth: depth) else { return false }
        } while self.take(",")
        return self.take(end)
    }

    private mutating func takeRestOfString() -> Bool {
        while let byte = self.rest.popFirst(), byte >= UInt8(ascii: " ") {
            if byte == UInt8(ascii: "\"") { return true }
            if byte == UInt8(ascii: "\\"), !self.takeEscape() { return false }
        }
        return false
    }

    private mutating func takeEscape() -> Bool {
        guard self.take("u") else { return self.take(oneOf: #""\/bfnrt"#) }
        guard let unit = self.takeCodeUnit(), !UTF16.isTrailSurrogate(unit) else { return false }
        return !UTF16.isLeadSurrogate(unit)
            || self.take("\\u") && self.takeCodeUnit().map(UTF16.isTrailSurrogate) == true
    }

    private mutating func takeCodeUnit() -> UInt16? {
        let digits = self.rest.prefix(4)
        for _ in 0..<4 where !self.take(oneOf: "0123456789abcdefABCDEF") { return nil }
        return UInt16(String(decoding: digits, as: UTF8.self), radix: 16)
    }

    private mutating func takeNumber() -> Bool {
        let start = self.rest
        _ = self.take("-")
        guard self.take("0") || self.takeDigits() else { return false }
        if self.take("."), !self.takeDigits() { return false }
        if self.take(oneOf: "eE") {
            _ = self.take(oneOf: "+-")
            guard self.takeDigits() else { return false }
        }
        return Double(String(decoding: start.dropLast(self.rest.count), as: UTF8.self))?.isFinite == true
    }

    private mutating func takeDigits() -> Bool {
        let count = self.rest.count
        while self.take(oneOf: "0123456789") {}
        return self.rest.count < count
    }

    private mutating func skipBlanks() {
        while self.take(oneOf: " \t\r\n") {}
    }

    private mutating func take(_ text: String) -> Bool {
        guard self.rest.starts(with: text.utf8) else { return false }
        self.rest = self.rest.dropFirst(text.utf8.count)
        return true
    }

    private mutating func take(oneOf characters: String) -> Bool {
        guard let byte = self.rest.first, characters.utf8.contains(byte) else { return false }
        self.rest = self.rest.dropFirst()
        return true
    }
}
