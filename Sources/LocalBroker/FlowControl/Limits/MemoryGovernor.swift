import NIOCore

/// Decides how far the broker reduces its limits while the process uses too much memory.
///
/// The high-water mark must not be exceeded. Countermeasures begin below it, because they take time and memory keeps
/// growing meanwhile.
///
/// - Above 7/8 of the mark, the memory *level* rises quickly, with each sample that is no lower than the last. Each
///   level reduces the per-client queue limit by a sixth. Clients with the largest backlogs are thus affected first,
///   and those that keep up are not affected. New persistent sessions are refused, because their memory is not freed
///   when their clients leave.
/// - Below 3/4, the level falls slowly. Memory therefore settles in between instead of oscillating. If stored data
///   alone takes more than that, the level falls once little else is in memory.
/// - Above 15/16, new clients are refused until memory is below 29/32. Sessions can keep it at 7/8 for good, and the
///   refusals must end even then.
///
/// The type does no I/O and reads no clock.
struct MemoryGovernor: Sendable {
    /// At the highest level, a limit of 64 MiB is reduced to 64 KiB.
    static let levelMax = 40
    static let rise = 8
    static let fallInterval = TimeAmount.seconds(1)
    static let calmInterval = TimeAmount.seconds(1)
    static let watchfulInterval = TimeAmount.milliseconds(10)
    /// The assumed maximum growth rate. The next sample is taken before memory can reach the shedding threshold.
    static let bytesPerMillisecond = 1024 * 1024
    /// How long the allocator may keep free memory.
    static let trimInterval = TimeAmount.seconds(10)

    enum Change: Equatable {
        case none
        /// Memory has become short.
        case entered
        /// Memory is not short any more.
        case left
    }

    struct Directive: Equatable {
        var level: Int
        /// Whether to refuse new clients.
        var refuses: Bool
        /// Whether to refuse clients that would create a persistent session.
        var refusesSessions: Bool
        var change: Change
        /// Whether the allocator should return free memory: nothing else has helped, and much of the resident memory
        /// may be free. Allocations have to wait meanwhile.
        var trims: Bool
        var nextSample: TimeAmount
    }

    let markBytes: Int
    private(set) var level = 0
    private(set) var refuses = false
    private var lastBytes = 0
    private var fallDue: NIODeadline?
    private var trimDue: NIODeadline?

    /// Above this, queue limits are reduced.
    private var sheddingBytes: Int { self.markBytes - self.markBytes / 8 }
    /// Above this, clients are refused.
    private var refusalBytes: Int { self.markBytes - self.markBytes / 16 }
    /// Below this, clients are accepted again.
    private var recoveryBytes: Int { self.markBytes - self.markBytes / 32 * 3 }

    init(markBytes: Int) {
        self.markBytes = markBytes
    }

    /// - Parameter lastingBytes: the memory that no countermeasure frees.
    mutating func onSample(residentBytes: Int, lastingBytes: Int = 0, now: NIODeadline) -> Directive {
        let before = self.level
        if residentBytes > self.sheddingBytes {
            // Shedding takes time, so the level is not raised further while memory use is falling.
            if residentBytes >= self.lastBytes { self.level = min(self.level + Self.rise, Self.levelMax) }
            self.fallDue = now + Self.fallInterval
        } else {
            self.fall(residentBytes, lastingBytes, now)
        }
        if residentBytes > self.refusalBytes {
            self.refuses = true
        } else if residentBytes < self.recoveryBytes {
            self.refuses = false
        }
        self.lastBytes = residentBytes
        let trims = residentBytes > self.sheddingBytes && self.level == Self.levelMax && now >= self.trimDue ?? now
        if trims { self.trimDue = now + Self.trimInterval }
        return Directive(
            level: self.level,
            refuses: self.refuses,
            refusesSessions: residentBytes > self.sheddingBytes,
            change: before == 0 && self.level > 0 ? .entered : before > 0 && self.level == 0 ? .left : .none,
            trims: trims,
            nextSample: self.interval(residentBytes)
        )
    }

    /// Lowers the level once memory is plentiful again, and twice as fast below half of the mark.
    private mutating func fall(_ residentBytes: Int, _ lastingBytes: Int, _ now: NIODeadline) {
        let calmBytes: Int = max(self.markBytes / 4 * 3, lastingBytes + self.markBytes / 16)
        guard self.level > 0, residentBytes < calmBytes, now >= self.fallDue ?? now else { return }
        self.level = max(self.level - (residentBytes < self.markBytes / 2 ? 2 : 1), 0)
        self.fallDue = now + Self.fallInterval
    }

    private func interval(_ residentBytes: Int) -> TimeAmount {
        let milliseconds = (self.sheddingBytes - residentBytes) / Self.bytesPerMillisecond
        return min(max(.milliseconds(Int64(milliseconds)), Self.watchfulInterval), Self.calmInterval)
    }
}
