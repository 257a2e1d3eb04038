/// When an offline client's session expires and when its will is due, by the broker's clock.
final class OfflineDeadlines: Sendable {
    /// Nil if the session never expires.
    let endsAt: UInt64?
    /// The will whose Will Delay Interval is running.
    let will: StoredWill?
    let willDueAt: UInt64
    /// The will's row in this node's storage; nil if the session comes from another node.
    let storedWill: WillStore.Record?

    init(endsAt: UInt64?, will: StoredWill?, willDueAt: UInt64, storedWill: WillStore.Record? = nil) {
        self.endsAt = endsAt
        self.will = will
        self.willDueAt = willDueAt
        self.storedWill = storedWill
    }
}
