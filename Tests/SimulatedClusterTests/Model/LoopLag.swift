import TestSupport

/// Decides when the thread of one shard gets a core. The thread can wake up late, be preempted between tasks, or stall.
struct LoopLag {
    static let wakeNanosecondsMax: UInt64 = 20_000

    private let stallNanosecondsMax: UInt64
    private var generator: SplitMix64
    private var resumesAt: UInt64 = 0
    private var nextStallAt: UInt64 = 0

    init(seed: UInt64, stallNanosecondsMax: UInt64) {
        self.generator = SplitMix64(seed: seed)
        self.stallNanosecondsMax = stallNanosecondsMax
    }

    /// When the loop can run a task that is ready now. Ask again at that time.
    mutating func startTime(at now: UInt64) -> UInt64 {
        guard now >= self.resumesAt else { return self.resumesAt }
        let isAwake = now == self.resumesAt
        self.resumesAt = now
        guard self.generator.next() % (isAwake ? 32 : 2) == 0 else { return now }
        if self.stallNanosecondsMax > 0, now >= self.nextStallAt, self.generator.next() % 4 == 0 {
            self.resumesAt += self.generator.next() % self.stallNanosecondsMax
            // Consecutive stalls would add up to a pause, which is a fault.
            self.nextStallAt = self.resumesAt + 2 * self.stallNanosecondsMax
        } else {
            self.resumesAt += self.generator.next() % Self.wakeNanosecondsMax
        }
        return self.resumesAt
    }
}
