import NIOCore

/// When an offline session ends, and when its delayed will is due.
struct OfflineTimers: Sendable {
    private(set) var endDue: NIODeadline = .distantFuture
    private(set) var willDue: NIODeadline = .distantFuture
    /// When the will would be due if it were not postponed because its client's node may still be alive. If the client
    /// connects here after that time, the will is published at once.
    private(set) var heldWillDue: NIODeadline = .distantFuture
    /// A scheduled timer counts only while this number is unchanged.
    private(set) var generation: UInt64 = 0

    var nextDue: NIODeadline { min(self.endDue, self.willDue) }

    mutating func invalidate() { self.generation += 1 }

    mutating func end(at due: NIODeadline) { self.endDue = due }

    /// - Parameter postponedSeconds: the postponement that `due` includes.
    mutating func publishWill(at due: NIODeadline, postponedSeconds: UInt32 = 0) {
        self.willDue = due
        if postponedSeconds > 0 { self.heldWillDue = due - .seconds(Int64(postponedSeconds)) }
    }

    mutating func endWillPostponement() { self.willDue = min(self.willDue, self.heldWillDue) }
}
