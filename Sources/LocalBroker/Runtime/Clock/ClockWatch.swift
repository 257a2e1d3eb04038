import Logging
import NIOCore

/// Detects changes to the wall clock of a running broker, and decides when to store the clocks.
///
/// The type reads no clock itself; the caller passes the times.
struct ClockWatch: Sendable {
    /// The smallest clock step that counts as a change, in milliseconds. Normal time synchronisation makes smaller
    /// steps.
    static let stepMin: Int64 = 1_000
    /// How often an idle broker stores the clocks, in milliseconds. A busy broker stores them with its other changes.
    static let storingInterval: UInt64 = 3_600_000

    /// How far the wall clock is ahead of the broker's.
    private var lead: Int64
    private var storedAt: UInt64

    init(wallMilliseconds: UInt64, monotonicMilliseconds: UInt64) {
        self.lead = Self.lead(wallMilliseconds, monotonicMilliseconds)
        self.storedAt = monotonicMilliseconds
    }

    struct Outcome: Hashable, Sendable {
        /// How far the wall clock has jumped, in milliseconds; nil if it has not.
        var step: Int64?
        var isStoringDue = false
    }

    mutating func look(wallMilliseconds: UInt64, monotonicMilliseconds: UInt64) -> Outcome {
        var outcome = Outcome()
        let lead = Self.lead(wallMilliseconds, monotonicMilliseconds)
        let step = lead - self.lead
        if abs(step) >= Self.stepMin {
            outcome.step = step
            self.lead = lead
        }
        if outcome.step != nil || monotonicMilliseconds >= self.storedAt + Self.storingInterval {
            outcome.isStoringDue = true
            self.storedAt = monotonicMilliseconds
        }
        return outcome
    }

    private static func lead(_ wall: UInt64, _ monotonic: UInt64) -> Int64 {
        Int64(clamping: wall) - Int64(clamping: monotonic)
    }
}

extension Shard {
    /// Called every second on one shard.
    func watchClocks() {
        // Both clocks are read afresh, because after a long tick the cached time would look like a clock step.
        let now = self.eventLoop.now
        let monotonic = self.shared.clock.milliseconds(at: now)
        let reading = ClockReading(boot: self.shared.boot, uptime: now, wallMilliseconds: self.shared.wallClock())
        let outcome = self.clock.check(reading)
        if let step = outcome.step {
            self.logger.notice("system clock changed", metadata: ["by": "\(step / 1_000) s"])
        }
        guard let date: UInt64 = self.downtime.review(date: reading.wallMilliseconds, monotonicMilliseconds: monotonic)
        else {
            return
        }
        let setting: Stored.Setting = StoredClock(reading, date: date, monotonicMilliseconds: monotonic).setting
        self.shared.storage?.includeInNextWrite(setting)
        if outcome.isStoringDue { self.journal.store(.put(.setting(setting))) }
    }
}
