/// A point in hybrid logical time. The high 48 bits are milliseconds since the Unix epoch, and the low 16 bits are a
/// counter.
///
/// Timestamps order the values of a retained topic across all nodes. They stay close to physical time, and are never
/// behind a timestamp that the node has seen (Kulkarni et al., "Logical Physical Clocks and Consistent Snapshots",
/// 2014).
package struct HybridTimestamp: Comparable, Hashable, Sendable {
    package var rawValue: UInt64

    package init(rawValue: UInt64) {
        self.rawValue = rawValue
    }

    /// Milliseconds beyond 48 bits (the year 10889) are clamped.
    package init(milliseconds: UInt64, counter: UInt16 = 0) {
        self.rawValue = min(milliseconds, 1 << 48 - 1) << 16 | UInt64(counter)
    }

    /// Milliseconds since the Unix epoch.
    package var milliseconds: UInt64 { self.rawValue >> 16 }

    /// Distinguishes events of one millisecond.
    package var counter: UInt16 { UInt16(truncatingIfNeeded: self.rawValue) }

    var isDeletion: Bool { self.rawValue & 1 == 1 }

    /// This stamp or the next one, whichever has the right parity: deletions have odd counters, and messages even ones.
    ///
    /// Two nodes may stamp a deletion and a message for the same topic at the same moment. The parity keeps these
    /// stamps different. If they were equal, each node would keep its own result, because a deletion that has the same
    /// stamp as a message is taken to mean only that the message has expired.
    func next(isDeletion: Bool) -> HybridTimestamp {
        self.isDeletion == isDeletion || self.rawValue == .max ? self : HybridTimestamp(rawValue: self.rawValue + 1)
    }

    /// This stamp, advanced past the stamps that an unreachable node may give to a will that replaces the retained
    /// message with this stamp.
    var skippingWills: HybridTimestamp {
        self.rawValue < UInt64.max - 4 ? HybridTimestamp(rawValue: self.rawValue + 2) : self
    }

    package static func < (left: HybridTimestamp, right: HybridTimestamp) -> Bool {
        left.rawValue < right.rawValue
    }
}
