/// When an offline client's session expires and when its will is due, by the broker's clock.
final class OfflineDeadlines: Sendable {
    /// Nil if the session never expires.
    let endsAt: UInt64?
    /// The will whose Will Delay Interval is running.
    let will: StoredWill?
    let willDueAt: UInt64

    init(endsAt: UInt64?, will: StoredWill?, willDueAt: UInt64) {
        self.endsAt = endsAt
        self.will = will
        self.willDueAt = willDueAt
    }
}
