/// Remembers which messages were seen, so that each is forwarded only once. It covers the last 512 Lamport times, as
/// Serf's buffers do by default.
struct SeenMessages: Sendable {
    struct Entry: Hashable, Sendable {
        let time: UInt64
        /// Distinguishes messages with the same time.
        let id: UInt64
    }

    private static let timesMax: UInt64 = 512
    /// The maximum number of messages remembered for one time. Further messages count as seen.
    private static let idsMax = 32

    private struct Slot {
        var time: UInt64
        var ids: Set<UInt64>
    }

    private var slots: [UInt64: Slot] = [:]
    /// The Lamport time for the next message, which is higher than every time seen so far.
    private(set) var clock: UInt64 = 0

    /// Advances to another node's clock, below which all times have been used.
    mutating func witness(clock: UInt64) {
        if clock <= SerfClocks.timeMax { self.clock = max(self.clock, clock) }
    }

    /// - Returns: whether the message is new. Messages that are too old to check, or have a forged time, are not new.
    mutating func insert(_ entry: Entry) -> Bool {
        guard entry.time < SerfClocks.timeMax else { return false }
        self.witness(clock: entry.time + 1)
        guard entry.time >= self.clock - min(self.clock, Self.timesMax) else { return false }
        let index = entry.time % Self.timesMax
        var slot = self.slots[index].flatMap { $0.time == entry.time ? $0 : nil } ?? Slot(time: entry.time, ids: [])
        guard slot.ids.count < Self.idsMax, slot.ids.insert(entry.id).inserted else { return false }
        self.slots[index] = slot
        return true
    }

    /// The number of remembered messages, for tests.
    var count: Int { self.slots.values.reduce(0) { $0 + $1.ids.count } }
}
