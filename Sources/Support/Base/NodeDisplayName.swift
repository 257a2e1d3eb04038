extension String {
    /// This node name as it is shown in logs and error messages.
    ///
    /// A promoted replica has the internal name `PRIMARY~EPOCH~HASH`, with both numbers in base 36. It is shown as
    /// `PRIMARY (promoted replica)`. Any other name is unchanged.
    package var nodeDisplayName: String {
        let parts: [Substring] = self.split(separator: "~" as Character, omittingEmptySubsequences: false)
        guard parts.count >= 3 else { return self }
        let epoch: Substring = parts[parts.count - 2]
        let hash: Substring = parts[parts.count - 1]
        // A boot epoch is a timestamp with at least eight digits, which rules out names like `site~rack~1`.
        guard epoch.count >= 8, UInt64(epoch, radix: 36) != nil, UInt32(hash, radix: 36) != nil else { return self }
        let primary: String = parts.dropLast(2).joined(separator: "~")
        return "\(primary) (promoted replica)"
    }

    /// Whether this is the internal name of a promoted replica. Does not allocate for a name without a tilde.
    package var isPromotedReplicaName: Bool { self.utf8.contains(UInt8(ascii: "~")) && self.nodeDisplayName != self }
}
