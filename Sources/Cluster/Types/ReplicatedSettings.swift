/// The prefixes of the stored settings that belong to sessions, and that replicas therefore receive. All other
/// settings, such as a node's identity, clock and members, are its own.
package enum ReplicatedSettings {
    package static let linkPosition: String = "link/"
    package static let provisionalSession: String = "provisional/"
    package static let history: String = "ledger/"
    package static let fingerprint: String = "receipt/"
    package static let owedRelease: String = "pubrel/"

    package static func contains(_ name: String) -> Bool {
        name.hasPrefix(Self.linkPosition) || name.hasPrefix(Self.provisionalSession) || name.hasPrefix(Self.history)
            || name.hasPrefix(Self.fingerprint) || name.hasPrefix(Self.owedRelease)
    }
}
