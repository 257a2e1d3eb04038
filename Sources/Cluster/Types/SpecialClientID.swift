/// Recognizes the client IDs that nodes choose themselves.
package enum SpecialClientID {
    /// The prefix of the client IDs of bridges, and of the filters that bridges use as markers.
    package static let bridgePrefix: String = "$bridge/"
    /// An assigned client ID is the listener's prefix, one of these numbers (13 digits in base 36), a hyphen and a
    /// counter.
    package static let assignedPrefixes: ClosedRange<UInt64> = (1 << 63)...UInt64.max

    /// Whether the client ID is that of a bridge's local session.
    package static func isBridge(_ clientID: String) -> Bool { clientID.utf8.starts(with: Self.bridgePrefix.utf8) }
}
