import NIOCore

/// Keeps a slow session with many filters in the `PressureTable` after its queue has fallen below the threshold.
///
/// Slowing down the publishers lets the queue shrink, so a slow session would leave and enter the table several times a
/// second. Each time, every node would index all of its filters. A hold that grows with their number keeps that work at
/// a small share of the time.
struct SlowListingHold {
    private static let timePerFilter: TimeAmount = .microseconds(50)
    private static let timeMax: TimeAmount = .seconds(1)

    private let end: NIODeadline
    /// The hold ends early at this queue length, so that the subscriber does not run out of messages.
    private let waitingCountMin: Int

    init(filterCount: Int, waitingCount: Int, now: NIODeadline) {
        self.end = now + min(Self.timePerFilter * filterCount, Self.timeMax)
        self.waitingCountMin = waitingCount / 2
    }

    func applies(waitingCount: Int, now: NIODeadline) -> Bool {
        now < self.end && waitingCount > self.waitingCountMin
    }
}
