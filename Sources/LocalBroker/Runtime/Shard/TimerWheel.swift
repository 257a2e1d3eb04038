import NIOCore

/// Cheap timers for large numbers of connections and sessions.
///
/// Setting a timer is an append, and none is ever cancelled. When a timer fires, its owner checks whether the item is
/// really due, and sets the timer again if not. Times are rounded up to a sixteenth of a second, so that many items
/// share a wake-up.
///
/// An item that is due in more than two seconds is first checked at the preceding whole second. By then most clients
/// have sent a packet or reconnected, and need no second check. Idle clients therefore wake a loop at most once a
/// second, however many there are.
///
/// The type reads no clock itself: its owner must call `take` at the times that `schedule` returns.
struct TimerWheel<Item> {
    /// Items by time.
    private var slots: [UInt64: [Item]] = [:]

    private static var slotNanoseconds: UInt64 { 62_500_000 }
    private static var slotsPerSecond: UInt64 { 16 }

    /// Sets a timer.
    ///
    /// - Returns: the time at which to call `take`, which is always after `now`, and whether this item is the first for
    ///   that time, in which case the caller must schedule the call.
    mutating func schedule(_ item: Item, at due: NIODeadline, now: NIODeadline) -> (time: NIODeadline, isFirst: Bool) {
        let current = now.uptimeNanoseconds / Self.slotNanoseconds
        var slot = (due.uptimeNanoseconds + Self.slotNanoseconds - 1) / Self.slotNanoseconds
        slot = max(slot, current + 1)
        if due - now > .seconds(2) { slot -= slot % Self.slotsPerSecond }
        let isFirst = self.slots[slot] == nil
        self.slots[slot, default: []].append(item)
        return (.uptimeNanoseconds(slot * Self.slotNanoseconds), isFirst)
    }

    /// Removes and returns the items for a time that `schedule` returned.
    mutating func take(at time: NIODeadline) -> [Item] {
        self.slots.removeValue(forKey: time.uptimeNanoseconds / Self.slotNanoseconds) ?? []
    }
}

/// When to check an item that is due much later: after a minute, then after twice as long each time, up to an hour.
///
/// This keeps the timers of reconnecting clients from piling up for a whole session expiry interval, and clients that
/// stay offline cost almost nothing.
struct TimerReach {
    private static let secondsMax: UInt16 = 3600
    private var seconds: UInt16 = 60

    /// The next time to check an item that is due at `due`.
    mutating func next(until due: NIODeadline, now: NIODeadline) -> NIODeadline {
        let end = now + .seconds(Int64(self.seconds))
        guard end < due else { return due }
        self.seconds = min(2 * self.seconds, Self.secondsMax)
        return end
    }
}
