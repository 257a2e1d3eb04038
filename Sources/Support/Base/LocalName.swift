/// Names of hosts that nobody can own on the internet.
package enum LocalName {
    /// Whether a lowercase name cannot exist in the public DNS. Such a name has a single label, as container names do,
    /// or ends in a reserved domain (RFC 6761, RFC 6762, RFC 8375, and ICANN's `.internal`).
    package static func matches(_ host: String) -> Bool {
        let labels = host.split(separator: ".", omittingEmptySubsequences: false)
        guard labels.allSatisfy({ !$0.isEmpty && $0.utf8.allSatisfy(Self.isLetter) }) else { return false }
        if labels.count == 1 { return !host.utf8.allSatisfy { UInt8(ascii: "0")...UInt8(ascii: "9") ~= $0 } }
        return ["localhost", "local", "internal", "test", "arpa"].contains(String(labels[labels.count - 1]))
            && (labels.last != "arpa" || host.hasSuffix(".home.arpa"))
    }

    /// Whether a byte may occur in a host name.
    package static func isLetter(_ byte: UInt8) -> Bool {
        switch byte {
        case UInt8(ascii: "a")...UInt8(ascii: "z"), UInt8(ascii: "0")...UInt8(ascii: "9"), UInt8(ascii: "-"),
            UInt8(ascii: "_"):
            true
        default: false
        }
    }
}
