/// The epoch of a session that was loaded from storage. It decides which of two copies is the newer one.
///
/// Storage has the time at which a client disconnected, but not the epoch of its connection.
enum LoadedEpoch {
    /// The counter value that marks an epoch as estimated from a stored time. A clock's counter does not get this high
    /// within a millisecond.
    private static let estimateCounter: UInt16 = .max - 1

    /// The epoch of a session whose client was connected until the process ended. The client may have connected to any
    /// node since, so every other copy that is not provisional counts as newer.
    static let unknown: UInt64 = ProvisionalSession.epoch + 1

    static func estimate(disconnectedAt milliseconds: UInt64) -> UInt64 {
        HybridTimestamp(milliseconds: milliseconds, counter: Self.estimateCounter).rawValue
    }

    /// Whether no client has resumed the session since it was loaded. Such a session yields to a connected session even
    /// if its own epoch is higher, because the other node's clock may be behind, as after a power failure.
    static func isEstimate(_ epoch: UInt64) -> Bool {
        HybridTimestamp(rawValue: epoch).counter == Self.estimateCounter
    }

    /// The setting that replaces the stored `ProvisionalSession` when a client resumes the session. Until the client
    /// disconnects, nothing else in storage shows that this copy is newer than its original.
    static func setting(_ epoch: UInt64, session number: UInt64, client: ClientID) -> Stored.Setting {
        let hash: UInt64 = client.withBytes { StableHash.hash($0) }
        return Stored.Setting(name: ProvisionalSession.settingName(ofSession: number), value: "\(epoch) \(hash)")
    }

    /// Reads the epoch that `setting` stored. Returns nil if the value has another format or belongs to another client.
    static func resumedAt(settingValue: String, client: ClientID) -> UInt64? {
        let fields: [UInt64] = settingValue.split(separator: " ").compactMap { UInt64($0) }
        return fields.count == 2 && fields[1] == client.withBytes({ StableHash.hash($0) }) ? fields[0] : nil
    }
}
