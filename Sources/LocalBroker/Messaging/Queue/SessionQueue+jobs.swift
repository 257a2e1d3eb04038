import NIOCore
import Protocol

/// A *job* is a message that a session has queued for one of its share groups.
extension SessionQueue.Entry {
    /// Whether another member may get the message. A QoS 2 delivery that has begun stays with its client.
    /// [MQTT-4.8.2-5]
    var isMovableJob: Bool { self.share != 0 && (self.state == .waiting || self.state == .awaitingAck) }

    /// Identifies the entry in its queue. A stored entry's key is permanent; other keys are valid until the queue
    /// changes.
    var key: UInt64 { self.message != 0 ? self.message : self.offset }
}

extension SessionQueue {
    /// Calls `body` for each job in memory that another member may get.
    func forEachUndelivered(_ body: (_ share: UInt16, _ record: RecordView) -> Void) {
        for entry in self.entries where entry.isMovableJob {
            self.withRecord(of: entry) { body(entry.share, $0) }
        }
    }

    /// Removes entries from memory, wherever they are in the queue.
    ///
    /// - Parameter keys: the keys of the entries to remove. On return, it contains the keys that were not found.
    mutating func remove(_ keys: inout Set<UInt64>) {
        // Iterate backwards, because finishing the first entry shifts the others.
        for offset in (0..<self.inFlight).reversed() where self.entry(offset).state != .done {
            // Skip an entry without a record: it has the same offset as the next entry, and so may have the same key.
            guard self.entry(offset).hasRecord, keys.remove(self.entry(offset).key) != nil else { continue }
            self.finish(self.entries.index(self.entries.startIndex, offsetBy: offset))
        }
        let start: Int = self.inFlight + self.dropped
        var removed: [Entry] = []
        var kept: [Entry] = []
        for entry in self.entries.dropFirst(start) {
            if keys.isEmpty { break }
            if keys.remove(entry.key) != nil { removed.append(entry) } else { kept.append(entry) }
        }
        guard !removed.isEmpty else { return }
        for (offset, entry) in (removed + kept).enumerated() {
            self.entries[self.entries.index(self.entries.startIndex, offsetBy: start + offset)] = entry
        }
        for _ in removed { self.markOldestDropped() }
        self.releaseDropped()
        if self.records.count > 2 * self.heldBytes + 4096 { self.compact() }
    }

    /// Takes a message out of the tail, wherever it is.
    mutating func removeInTail(_ entry: Entry) {
        guard self.tail.count > 0, entry.message > self.tail.after else { return }
        self.noteFinished(entry.message)
        self.tail.count -= 1
        self.tail.bytes = max(0, self.tail.bytes - Int(entry.length))
        if self.tail.count == 0 { self.tail = Tail() }
    }
}
