extension UnsignedInteger where Self: FixedWidthInteger {
    /// The number in hexadecimal, with two digits for each byte of its type.
    package func paddedHex(uppercase: Bool = false) -> String {
        let digits = String(self, radix: 16, uppercase: uppercase)
        return String(repeating: "0", count: Self.bitWidth / 4 - digits.utf8.count) + digits
    }
}
