import NIOCore

/// Decides when the allocator returns the memory that a burst has left free, such as the transfer of a deep queue.
///
/// The resident size does not show when a burst has ended, so attempts follow each growth at doubling intervals.
/// The type does no I/O and reads no clock.
struct TrimSchedule: Sendable {
    private static let growthBytes: Int = 4 << 20
    /// Larger heaps are not trimmed, because the trim would take too long, and allocations wait for it.
    private static let residentBytesMax: Int = 256 << 20
    private static let pauses: ClosedRange<TimeAmount> = .seconds(2) ... .hours(1)

    /// The lowest sample since the last growth.
    private var lowest: Int = 0
    private var pause: TimeAmount = Self.pauses.lowerBound
    private var due: NIODeadline = .distantFuture

    /// - Returns: whether to trim now.
    mutating func onSample(residentBytes: Int, now: NIODeadline) -> Bool {
        self.lowest = min(self.lowest, residentBytes)
        if residentBytes - self.lowest >= Self.growthBytes {
            (self.lowest, self.pause) = (residentBytes, Self.pauses.lowerBound)
            self.due = min(self.due, now + self.pause)
        }
        guard now >= self.due, residentBytes <= Self.residentBytesMax else { return false }
        self.pause = min(self.pause * 2, Self.pauses.upperBound)
        self.due = now + self.pause
        return true
    }
}
