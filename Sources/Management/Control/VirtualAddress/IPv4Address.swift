/// An IPv4 address in dotted decimal notation.
package struct IPv4Address: Hashable, Sendable, LosslessStringConvertible {
    /// The four bytes, in network order.
    package let bytes: [UInt8]

    package init?(_ text: String) {
        let parts = text.split(separator: ".", omittingEmptySubsequences: false)
        self.bytes = parts.compactMap { UInt8($0) }
        // This rejects signs, and leading zeros, which other programs read as octal.
        guard parts.count == 4, self.bytes.count == 4, self.description == text else { return nil }
    }

    package var description: String { self.bytes.map { String($0) }.joined(separator: ".") }

    /// The address as an integer in the host's byte order.
    package var number: UInt32 { self.bytes.reduce(0) { $0 << 8 | UInt32($1) } }
}
