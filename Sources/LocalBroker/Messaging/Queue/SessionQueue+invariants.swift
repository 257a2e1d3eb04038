import NIOCore
import Protocol

/// What holds between two calls of the queue's methods. The simulator checks it.
extension SessionQueue {
    var violatedInvariant: String? {
        guard (0...max(0, self.inFlight)).contains(self.resendIndex), self.dropped >= 0, self.heldWaitingCount >= 0
        else { return "the parts of a queue overlap" }
        if self.entries.first?.state == .done { return "a finished message is at the head of a queue" }
        var (unfinished, unsent, atMostOnce, bytes, number): (Int, Int, Int, Int, UInt64) = (0, 0, 0, 0, 0)
        for (place, entry) in self.entries.enumerated() {
            let (isSent, isWaiting) = (place < self.inFlight, place >= self.inFlight + self.dropped)
            guard isWaiting == (entry.state == .waiting), isSent || isWaiting || entry.state == .done else {
                return "a message's state does not match its part of the queue"
            }
            if isSent || isWaiting { bytes += Int(entry.length) }
            guard entry.state != .done else { continue }
            if isSent { unfinished += 1 }
            if isSent, place >= self.resendIndex { unsent += 1 }
            if entry.qos == .atMostOnce { atMostOnce += 1 }
            if entry.hasRecord, !self.records.hasRecord(at: entry.offset, length: Int(entry.length)) {
                return "a queued message has lost its record or its shared payload"
            }
            guard entry.message != 0 else { continue }
            guard exchange(&number, with: entry.message) < entry.message else { return "stored numbers do not rise" }
        }
        if number > (self.tail.count > 0 ? self.tail.after : self.lastMessage) { return "a message overtakes the tail" }
        let counts = (self.unfinishedInFlight, self.unsentRetransmissions, self.atMostOnce, self.heldBytes)
        return counts == (unfinished, unsent, atMostOnce, bytes) ? self.records.violatedInvariant : "a queue miscounts"
    }
}
