import Crypto
import Support

/// Digests of the password file and ACL file that are in force, for comparing nodes.
///
/// They do not depend on paths, comments or the order of lines. They cannot be used to guess a password, because they
/// include the salts without revealing them.
package struct AccessFileDigests: Codable, Equatable, Sendable {
    /// The user names; nil without a password file.
    package var users: String?
    /// The user names with their password hashes; nil without a password file.
    package var passwords: String?
    /// Nil without an ACL file.
    package var rules: String?

    init(passwords: PasswordTable?, rules: ACLFile?) {
        if let hashes: [UserName: PasswordHash] = passwords?.hashes {
            self.users = Self.digest(of: hashes.keys.map { Array($0.text.utf8) })
            self.passwords = Self.digest(of: hashes.map { Array("\($0.key.text):\($0.value)".utf8) })
        }
        self.rules = rules.map { Self.digest(of: $0.canonicalSections) }
    }

    /// Combines distinct entries regardless of their order.
    private static func digest(of entries: [[UInt8]]) -> String {
        var combined: [UInt8] = [UInt8](repeating: 0, count: 16)
        for entry in entries {
            for (index, byte) in zip(combined.indices, SHA256.hash(data: entry)) { combined[index] ^= byte }
        }
        return Base64.encode(combined)
    }
}

/// The digests of all access files of a broker.
package struct AccessFileReport: Codable, Equatable, Sendable {
    package var brokerWide: AccessFileDigests
    /// The files that apply to each listener, by its name.
    package var listeners: [String: AccessFileDigests]
}
