import NIOCore

/// Finding the messages in flight by their packet identifiers.
///
/// Identifiers are nearly always consecutive, so the distance from the first one gives a message's position. Dropped
/// messages, QoS 0 messages and merges leave gaps, and a client can also acknowledge an identifier that is not in
/// flight. A small window is then scanned, and a large one gets a `PacketIDIndex`.
///
/// A *position* counts from the first message that the queue ever sent, so it stays valid when older entries leave.
extension SessionQueue {
    /// The positions of the messages in flight. It is updated only by a search, and dropped once none is in flight.
    struct PacketIDIndex: Sendable {
        /// May include finished messages, so each result must be checked.
        var positions: [UInt16: Int] = [:]
        /// The messages before this position have been added.
        var end: Int = 0
        /// The position of the newest known message whose identifier does not follow that of the previous one.
        var lastGap: Int = 0
        /// Two unfinished messages had the same identifier, so `positions` lacks the newer one.
        var isIncomplete: Bool = false
    }

    /// Up to this many messages in flight are scanned instead of being indexed.
    private static var scannedMax: Int { 64 }

    /// Finds an unfinished entry in flight by its packet identifier, in amortized constant time.
    mutating func find(_ packetID: UInt16) -> CircularBuffer<Entry>.Index? {
        guard self.inFlight > 0, let first = self.entries.first else { return nil }
        // Identifiers skip 0, so a cycle has 65,535 of them.
        let cycle: UInt16 = self.staysInRange ? IdentifierRange.size : .max
        let guess = Int(packetID &- first.packetID &+ (packetID < first.packetID ? cycle : 0))
        return self.index(at: guess, ifUnfinished: packetID) ?? self.search(packetID)
    }

    /// Whether the next message may be sent with its packet identifier. Also clears `hasGaps` once the last gap has left
    /// the messages in flight, so that a client with a backlog returns to the fast path.
    @inline(never)
    mutating func isFree(_ packetID: UInt16) -> Bool {
        guard self.find(packetID) == nil else { return false }
        // Only a stored queue checks each waiting message for a further gap.
        guard self.lastMessage != 0, self.firstPosition >= self.packetIDIndex?.lastGap ?? 0 else { return true }
        var following = packetID
        for offset in (0..<self.inFlight).reversed() {
            let current = self.entry(offset).packetID
            guard self.packetID(after: current) == following else {
                let position = self.firstPosition + offset + 1
                self.packetIDIndex?.lastGap = position
                return true
            }
            following = current
        }
        self.hasGaps = false
        return true
    }

    @inline(__always)
    private mutating func index(at offset: Int, ifUnfinished packetID: UInt16) -> CircularBuffer<Entry>.Index? {
        guard offset >= 0, offset < self.inFlight else { return nil }
        let index = self.entries.index(self.entries.startIndex, offsetBy: offset)
        return self.entries[index].packetID == packetID && self.entries[index].state != .done ? index : nil
    }

    @inline(never)
    private mutating func search(_ packetID: UInt16) -> CircularBuffer<Entry>.Index? {
        if self.inFlight > Self.scannedMax {
            self.updateIndex()
            if let index = self.lookUp(packetID) { return index }
            guard self.packetIDIndex?.isIncomplete == true else { return nil }
        }
        for offset in 0..<self.inFlight {
            if let index = self.index(at: offset, ifUnfinished: packetID) { return index }
        }
        return nil
    }

    private mutating func lookUp(_ packetID: UInt16) -> CircularBuffer<Entry>.Index? {
        guard let position = self.packetIDIndex?.positions[packetID] else { return nil }
        return self.index(at: position - self.firstPosition, ifUnfinished: packetID)
    }

    /// Adds the messages that were sent since the last search. Starts over if most of the index is outdated.
    private mutating func updateIndex() {
        if self.packetIDIndex?.positions.count ?? .max > 2 * self.inFlight { self.packetIDIndex = PacketIDIndex() }
        let end = self.firstPosition + self.inFlight
        for position in max(self.packetIDIndex?.end ?? 0, self.firstPosition)..<end {
            let entry = self.entry(position - self.firstPosition)
            guard entry.state != .done else { continue }
            if self.lookUp(entry.packetID) == nil {
                self.packetIDIndex?.positions[entry.packetID] = position
            } else {
                self.packetIDIndex?.isIncomplete = true
            }
        }
        self.packetIDIndex?.end = end
    }
}
