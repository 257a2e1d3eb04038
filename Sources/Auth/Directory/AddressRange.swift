/// An IP address or CIDR range in canonical form: host bits are zero, and IPv4-mapped IPv6 is IPv4.
///
/// The parser is the same on every platform, because the canonical text is a replicated key.
package struct AddressRange: Hashable, Sendable, CustomStringConvertible {
    /// 4 or 16 bytes in network order.
    let bytes: [UInt8]
    let prefixLength: Int

    /// Parses `ADDRESS` or `ADDRESS/LENGTH`.
    package init?(_ text: String) {
        guard text.utf8.count <= 64 else { return nil }
        let parts: [ArraySlice<UInt8>] = Self.split(ArraySlice(text.utf8), at: "/")
        guard parts.count <= 2, let bytes = Self.ipv4(parts[0]) ?? Self.ipv6(parts[0]),
            let length = parts.count == 2 ? Self.decimal(parts[1]).map({ Int($0) }) : bytes.count * 8
        else { return nil }
        self.init(bytes: bytes, prefixLength: length)
    }

    /// The range of the given length that contains an address.
    init?(bytes: [UInt8], prefixLength: Int) {
        guard bytes.count == 4 || bytes.count == 16, (0...bytes.count * 8).contains(prefixLength) else { return nil }
        let isMapped: Bool = prefixLength >= 96 && bytes.starts(with: [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0xff, 0xff])
        let length: Int = isMapped ? prefixLength - 96 : prefixLength
        var network: [UInt8] = isMapped ? Array(bytes[12...]) : bytes
        for index in network.indices { network[index] &= ~(UInt8.max >> max(0, length - index * 8)) }
        self.bytes = network
        self.prefixLength = length
    }

    /// - Parameter address: 4 or 16 bytes in network order.
    package func contains(_ address: [UInt8]) -> Bool {
        guard let host = AddressRange(bytes: address, prefixLength: address.count * 8) else { return false }
        return AddressRange(bytes: host.bytes, prefixLength: self.prefixLength) == self
    }

    /// The canonical text (RFC 5952). A single address has no prefix length.
    package var description: String {
        let address: String =
            self.bytes.count == 4 ? self.bytes.map { String($0) }.joined(separator: ".") : self.ipv6Text
        return self.prefixLength == self.bytes.count * 8 ? address : "\(address)/\(self.prefixLength)"
    }

    private var ipv6Text: String {
        var groups: [String] = []
        var longestZeros: Range<Int> = 0..<0
        var start: Int = 0
        for index in 0..<8 {
            let high: Int = Int(self.bytes[2 * index])
            let low: Int = Int(self.bytes[2 * index + 1])
            groups.append(String(high << 8 | low, radix: 16))
            if high | low != 0 { start = index + 1 }
            if index + 1 - start > longestZeros.count { longestZeros = start..<index + 1 }
        }
        guard longestZeros.count > 1 else { return groups.joined(separator: ":") }
        let head: String = groups[..<longestZeros.lowerBound].joined(separator: ":")
        return head + "::" + groups[longestZeros.upperBound...].joined(separator: ":")
    }

    private static func split(_ text: ArraySlice<UInt8>, at separator: Unicode.Scalar) -> [ArraySlice<UInt8>] {
        text.split(separator: UInt8(ascii: separator), omittingEmptySubsequences: false)
    }

    /// Rejects signs, and leading zeros, which other programs read as octal.
    private static func decimal(_ text: ArraySlice<UInt8>) -> UInt8? {
        let digits: String = String(decoding: text, as: UTF8.self)
        return UInt8(digits).flatMap { String($0) == digits ? $0 : nil }
    }

    private static func ipv4(_ text: ArraySlice<UInt8>) -> [UInt8]? {
        let parts: [ArraySlice<UInt8>] = Self.split(text, at: ".")
        let bytes: [UInt8] = parts.compactMap(Self.decimal)
        return parts.count == 4 && bytes.count == 4 ? bytes : nil
    }

    private static func ipv6(_ text: ArraySlice<UInt8>) -> [UInt8]? {
        guard let gap = text.indices.first(where: { text[$0...].starts(with: "::".utf8) }) else {
            return Self.groups(text, endsAddress: true).flatMap { $0.count == 16 ? $0 : nil }
        }
        guard let head = Self.groups(text[..<gap], endsAddress: false),
            let tail = Self.groups(text[(gap + 2)...], endsAddress: true), head.count + tail.count < 16
        else { return nil }
        let zeros: [UInt8] = [UInt8](repeating: 0, count: 16 - head.count - tail.count)
        return head + zeros + tail
    }

    private static func groups(_ text: ArraySlice<UInt8>, endsAddress: Bool) -> [UInt8]? {
        guard !text.isEmpty else { return [] }
        var bytes: [UInt8] = []
        for part in Self.split(text, at: ":") {
            if endsAddress, part.endIndex == text.endIndex, let embedded = Self.ipv4(part) { return bytes + embedded }
            guard part.count <= 4, part.first != UInt8(ascii: "+"), part.first != UInt8(ascii: "-"),
                let group = UInt16(String(decoding: part, as: UTF8.self), radix: 16)
            else { return nil }
            bytes += [UInt8(group >> 8), UInt8(truncatingIfNeeded: group)]
        }
        return bytes
    }
}
