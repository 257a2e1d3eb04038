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
}
