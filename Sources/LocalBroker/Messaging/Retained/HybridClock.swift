/// Creates timestamps that always increase, regardless of the physical clock, and that exceed all those seen from
/// peers.
///
/// The clock may run ahead of the physical clock, but only by a bounded time. Otherwise one node with a wrong clock
/// would permanently push all others into the future. To supersede a stamp from such a node, use that stamp's immediate
/// successor.
///
/// The type has no clock of its own; the caller passes the physical time. With more than 65,536 stamps in one
/// millisecond, the counter carries over, so the clock briefly runs ahead instead of waiting.
package struct HybridClock: Sendable {
    /// The highest stamp made or seen.
    package private(set) var last: HybridTimestamp
    /// How far the last stamp may be ahead of the physical clock, in milliseconds.
    private let leadMax: UInt64

    package init(last: HybridTimestamp = HybridTimestamp(rawValue: 0), leadMax: UInt64 = .max) {
        self.last = last
        self.leadMax = leadMax
    }

    /// Creates a stamp that exceeds all earlier created or observed stamps, unless the physical clock was set back by
    /// more than `leadMax`. (The last possible stamp, 2^64 − 1, is repeated.)
    package mutating func now(physicalMilliseconds: UInt64) -> HybridTimestamp {
        let physical = HybridTimestamp(milliseconds: physicalMilliseconds)
        guard self.lead(of: self.last, physicalMilliseconds) <= self.leadMax else {
            self.last = physical
            return physical
        }
        let next = HybridTimestamp(rawValue: self.last.rawValue == .max ? .max : self.last.rawValue + 1)
        self.last = max(physical, next)
        return self.last
    }

    /// Records a peer's stamp, so that this node's later stamps exceed it. A stamp more than `leadMax` ahead is
    /// ignored.
    ///
    /// - Returns: how far the stamp is ahead of this node's physical clock, in milliseconds.
    @discardableResult
    package mutating func observe(_ stamp: HybridTimestamp, physicalMilliseconds: UInt64) -> UInt64 {
        let lead = self.lead(of: stamp, physicalMilliseconds)
        if lead <= self.leadMax { self.last = max(self.last, stamp) }
        return lead
    }

    private func lead(of stamp: HybridTimestamp, _ physicalMilliseconds: UInt64) -> UInt64 {
        stamp.milliseconds > physicalMilliseconds ? stamp.milliseconds - physicalMilliseconds : 0
    }
}
