package import Gossip
import Support

/// The text from which all nodes derive the same cluster key. Descriptions and reflection never reveal it.
package struct ClusterSecret: Sendable, CustomStringConvertible, CustomReflectable {
    private static let bytesMin: Int = 16
    /// Nodes of all releases must derive the same key, so these two values cannot change.
    private static let iterations: Int = 210_000
    private static let salt: String = "dunlin cluster key"

    /// The response to `node key add`, `use` and `remove`.
    package static let keyChangeRefusal: String =
        """
        the key is derived from --cluster-secret; to rotate it, first switch to a key file made by \
        '\(ProgramName.current) key derive'
        """

    let text: String

    package init(_ text: String) {
        self.text = text
    }

    package var description: String { "***" }
    package var customMirror: Mirror { Mirror(self, children: []) }

    /// Why the text cannot be a secret, as a phrase that follows the setting's name; nil if it can.
    package static func problem(_ text: String) -> String? {
        let bytes: [UInt8] = ClusterSecret(text).bytes
        guard bytes.count >= Self.bytesMin else {
            return "must be at least \(Self.bytesMin) bytes long; create one with '\(ProgramName.current) key generate'"
        }
        return bytes.contains(where: Self.isLineEnd) ? "must be a single line" : nil
    }

    /// Whether the secret begins or ends with a space or tab, which affects the key but is easily lost in copying.
    var isPadded: Bool { " \t".utf8.contains { $0 == self.bytes.first || $0 == self.bytes.last } }

    /// Derives the key. This is deliberately slow, because recorded gossip permits offline guessing.
    package func deriveKey() -> KeyRing.Key {
        let derived: [UInt8] = PBKDF2.sha256(self.bytes, salt: Array(Self.salt.utf8), iterations: Self.iterations)
        guard let key = KeyRing.Key(bytes: derived) else { preconditionFailure("PBKDF2-SHA256 returns 32 bytes") }
        return key
    }

    /// The secret's bytes without trailing line ends. A Kubernetes Secret made from a file ends with one, but the same
    /// text in a shell does not.
    private var bytes: [UInt8] {
        var bytes: [UInt8] = Array(self.text.utf8)
        while let last: UInt8 = bytes.last, Self.isLineEnd(last) { bytes.removeLast() }
        return bytes
    }

    private static func isLineEnd(_ byte: UInt8) -> Bool { byte == 0x0a || byte == 0x0d }
}

extension ClusterNodeConfiguration {
    /// Whether gossip is encrypted, by a key from either a file or a secret.
    package var hasClusterKey: Bool { self.clusterKeyFile != nil || self.secret != nil }

    /// Whether peers must prove that they belong to the cluster.
    package var authenticatesLinks: Bool { self.hasClusterKey || self.linkCertificates != nil }

    func validateClusterSecret() throws(ClusterNodeError) {
        guard let text: String = self.clusterSecret else { return }
        guard self.clusterKeyFile == nil else {
            throw ClusterNodeError(.invalidConfiguration, "set either clusterSecret or clusterKeyFile, not both")
        }
        if let problem: String = ClusterSecret.problem(text) {
            throw ClusterNodeError(.invalidConfiguration, "clusterSecret \(problem)")
        }
    }
}
