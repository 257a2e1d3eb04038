/// Decides when a database is next read from its medium.
///
/// The first checks come sooner, so that they also cover a host that is switched off every day and a card that is bad from
/// the start.
struct ScrubSchedule: Sendable {
    private static let pauseMax: Duration = .seconds(86_400)

    private(set) var pause: Duration = .seconds(30)

    /// Lengthens the pause before the next scrub. A database that is slow to scrub reaches the longest pause sooner.
    mutating func onScrubbed(taking duration: Duration) {
        self.pause = min(max(self.pause * 4, duration * 50), Self.pauseMax)
    }
}
