extension Shard {
    /// Visits sessions from a slot on, for the time of a `LoopSlice`.
    ///
    /// - Parameter visit: returns the steps that it took beyond the first.
    /// - Returns: the next slot to visit; nil at the end.
    @inline(__always)
    func walkSessions(from first: Int, stepsMax: Int, _ visit: (Session) -> Int) -> Int? {
        let slots = self.sessions.slots
        var slice = LoopSlice(stepsMax: stepsMax)
        var slot = first
        while slot < slots.count {
            let steps = slots[slot].map(visit) ?? 0
            slot += 1
            guard slice.step(1 + steps) else { break }
        }
        return slot < slots.count ? slot : nil
    }
}
