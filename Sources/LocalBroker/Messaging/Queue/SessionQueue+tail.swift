import NIOCore
import Protocol

/// Messages of a stored session that do not fit into its share of memory.
extension SessionQueue {
    /// The messages that are only in storage. While there are any, all newer messages join them.
    struct Tail: Sendable {
        var count = 0
        /// The total size of the tail's records, in bytes.
        var bytes = 0
        /// The tail's messages have higher numbers than this, and those in memory do not.
        var after: UInt64 = 0
        /// The packet identifier of the tail's oldest message. After a removal, the value is an estimate that assumes
        /// consecutive identifiers.
        var firstPacketID: UInt16?
    }

    /// Whether the next message belongs to the tail. Waiting messages may take `memory` bytes.
    @inline(__always)
    mutating func continuesInTail(memory: Int) -> Bool {
        if self.tail.count > 0 { return true }
        // `waitingMemory` excludes the messages in flight but is slower, so it is checked only if necessary.
        return self.heldBytes + self.entries.count * Self.entryBytes >= memory && self.waitingMemory >= memory
    }

    /// Whether to read more of the tail.
    mutating func wantsPage(memory: Int) -> Bool {
        self.tail.count > 0 && self.waitingMemory < memory / 2
    }

    /// Memory that an entry takes besides its record.
    static var entryBytes: Int { MemoryLayout<Entry>.stride }

    /// Memory that waiting messages take.
    var waitingMemory: Int {
        let count = self.heldWaitingCount
        guard count > 0 else { return 0 }
        return self.records.count(from: self.entry(self.inFlight + self.dropped).offset) + count * Self.entryBytes
    }

    /// Adds a message to the tail. The caller must store it.
    mutating func appendToTail(_ entry: inout Entry, storedAs number: UInt64, expiry: UInt64) {
        self.noteExpiry(expiry)
        if self.tail.count == 0 { self.tail.after = self.lastMessage }
        self.setNumber(number, of: &entry)
        if self.tail.count == 0 { self.tail.firstPacketID = entry.packetID }
        self.tail.count += 1
        self.tail.bytes += Int(entry.length)
    }

    /// Moves the newest messages to the tail until the others take no more than `memory` bytes.
    mutating func moveToTail(memory: Int) {
        let before = self.tail.count
        while self.waitingMemory > memory, let last = self.entries.last, last.message != 0 {
            self.entries.removeLast()
            self.records.remove(from: last.offset)
            self.heldBytes -= Int(last.length)
            if last.qos == .atMostOnce { self.atMostOnce -= 1 }
            self.tail.count += 1
            self.tail.bytes += Int(last.length)
            self.tail.after = last.message - 1
            if last.packetID != 0 { self.tail.firstPacketID = last.packetID }
        }
        if self.tail.count > before { self.compact() }
    }

    /// Adds a message that an earlier process has stored to the end of the tail.
    mutating func restoreInTail(_ stored: Stored.Delivery) {
        self.hasUnknownExpiry = true
        if self.tail.count == 0 {
            self.tail.after = self.lastMessage
            self.tail.firstPacketID = stored.packetID
        }
        self.lastMessage = stored.message
        self.lastPacketID = stored.packetID
        self.tail.count += 1
        self.tail.bytes += Int(stored.size)
    }

    /// Adds many stored messages to the tail at once, as `restoreInTail` does for one. The tail must not be empty.
    mutating func extendTail(_ summary: TailSummary) {
        guard let last = summary.messages.last else { return }
        self.lastMessage = last
        self.lastPacketID = summary.lastPacketID
        self.tail.count += summary.messages.count
        self.tail.bytes += summary.bytes
    }

    /// Takes the oldest message out of the tail.
    mutating func removeFromTail(_ stored: Stored.Delivery) {
        guard self.tail.count > 1 else {
            self.tail = Tail()
            return
        }
        self.tail.count -= 1
        self.tail.bytes = max(0, self.tail.bytes - Int(stored.size))
        self.tail.after = stored.message
        if stored.packetID != 0 { self.tail.firstPacketID = stored.packetID % UInt16.max + 1 }
    }
}
