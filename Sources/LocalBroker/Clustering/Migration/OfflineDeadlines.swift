/// When an offline client's session expires and when its will is due, by the broker's clock.
final class OfflineDeadlines: Sendable {
    /// If the session never expires, this is nil or a nominal time (`SessionMigration.offlineDeadlines`).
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

    func ending(at time: UInt64) -> OfflineDeadlines {
        OfflineDeadlines(endsAt: time, will: self.will, willDueAt: self.willDueAt, storedWill: self.storedWill)
    }
}
