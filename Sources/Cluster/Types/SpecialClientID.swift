/// Recognizes the client IDs that nodes choose themselves.
package enum SpecialClientID {
    /// The prefix of the client IDs of bridges, and of the filters that bridges use as markers.
    package static let bridgePrefix: String = "$bridge/"
    /// An assigned client ID is the listener's prefix, one of these numbers (13 digits in base 36), a hyphen and a
    /// counter.
    package static let assignedPrefixes: ClosedRange<UInt64> = (1 << 63)...UInt64.max

    /// Whether the client ID has the form of those that nodes assign.
    package static func mayBeAssigned(_ clientID: String) -> Bool {
        guard let hyphen = clientID.utf8.lastIndex(of: UInt8(ascii: "-")) else { return false }
        let digits = String(decoding: clientID.utf8[..<hyphen].suffix(13), as: UTF8.self)
        guard let prefix = UInt64(digits, radix: 36) else { return false }
        return Self.assignedPrefixes.contains(prefix)
    }

    /// Whether the client ID is that of a bridge's local session.
    package static func isBridge(_ clientID: String) -> Bool { clientID.utf8.starts(with: Self.bridgePrefix.utf8) }
}
