import CDunlinPrefetch

extension Shard {
    /// How many slots ahead a session's own memory is asked for. What it points to is asked for half way.
    private static let prefetchDistance = 8
    private static let cacheLineBytes = 64
    /// What walks look at lies in front of `Session.state`, in it, or just behind it.
    private static var sessionBytes: Int { MemoryLayout<SessionState>.size + 3 * Self.cacheLineBytes }

    /// Visits sessions from a slot on, for the time of a `LoopSlice`.
    ///
    /// Sessions of absent clients are in no cache. Without prefetching, a walk waits for memory most of its time.
    ///
    /// - Parameter visit: returns the steps that it took beyond the first.
    /// - Returns: the slot to go on with; nil if there is none.
    @inline(__always)
    func walkSessions(from first: Int, stepsMax: Int, _ visit: (Session) -> Int) -> Int? {
        let slots = self.delivery.slots
        var slice = LoopSlice(stepsMax: stepsMax)
        var slot = first
        while slot < slots.count {
            Self.prefetch(slots, after: slot)
            let steps = slots[slot].map(visit) ?? 0
            slot += 1
            guard slice.step(1 + steps) else { break }
        }
        return slot < slots.count ? slot : nil
    }

    /// References are taken as numbers, since counting one would wait for the very memory that is asked for. Should a number
    /// be no address, only time is lost.
    @inline(__always)
    private static func prefetch(_ slots: [Session?], after slot: Int) {
        guard slot + Self.prefetchDistance < slots.count else { return }
        let offset = (slot + Self.prefetchDistance) * MemoryLayout<Session?>.stride
        let address = slots.withUnsafeBytes { $0.load(fromByteOffset: offset, as: UInt.self) }
        for line in 0...(Self.sessionBytes / Self.cacheLineBytes) {
            dunlin_prefetch(address &+ UInt(line * Self.cacheLineBytes))
        }
        guard let session = slots[slot + Self.prefetchDistance / 2] else { return }
        dunlin_prefetch(unsafeBitCast(session.state.subscriptions, to: UInt.self) &+ UInt(2 * MemoryLayout<UInt>.size))
        #if _pointerBitWidth(_64)
        let text = unsafeBitCast(session.clientID.text, to: (UInt, UInt).self).1
        dunlin_prefetch(text)
        dunlin_prefetch(text &+ UInt(Self.cacheLineBytes))
        #endif
    }
}
