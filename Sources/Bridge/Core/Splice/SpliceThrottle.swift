import NIOCore

/// Halves the window and rates when the remote broker reports an exceeded limit, and restores a tenth of their full
/// values each minute.
struct SpliceThrottle: Sendable {
    private static let full: Int = 10_000

    private var share: Int = Self.full
    /// The message rate that was measured when throttling began. It serves as the full rate if none is configured.
    private(set) var measuredRate: Int?
    private(set) var nextRecovery: NIODeadline = .distantFuture

    func scale(_ limit: Int) -> Int { max(1, limit * self.share / Self.full) }

    mutating func halve(measuredRate: Int?, now: NIODeadline) {
        self.share /= 2
        self.measuredRate = self.measuredRate ?? measuredRate
        self.nextRecovery = now + .minutes(1)
    }

    mutating func recover(now: NIODeadline) {
        while self.share < Self.full && now >= self.nextRecovery {
            self.share += Self.full / 10
            self.nextRecovery = self.nextRecovery + .minutes(1)
        }
        if self.share >= Self.full { self = SpliceThrottle() }
    }
}
