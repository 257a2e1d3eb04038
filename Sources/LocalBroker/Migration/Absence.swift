/// When the session of an offline client ends and its will is due, by the broker's clock.
final class Absence: Sendable {
    /// Nil if the session does not end.
    let endsAt: UInt64?
    /// The will that waits for its delay.
    let will: StoredWill?
    let willDueAt: UInt64

    init(endsAt: UInt64?, will: StoredWill?, willDueAt: UInt64) {
        self.endsAt = endsAt
        self.will = will
        self.willDueAt = willDueAt
    }
}
