import NIOCore
import Protocol
import Synchronization

/// The latest deliveries that a shard's clients have acknowledged while their sessions had no ledger.
///
/// A node notices a network partition only after some seconds, and must then know what was acknowledged in between. To
/// keep this cheap, all sessions share one ring buffer, in which each entry links to the previous one of its session.
/// Positions start at 1 and are never reused, so a chain cannot lead to another session's entries.
struct RecentAcknowledgements: Sendable {
    private struct Slot: Sendable {
        var id: MessageID
        var previous: UInt64
    }

    /// The largest size of the ring: 768 KiB.
    static var capacity: UInt64 { 32_768 }

    /// The ring buffer. Its size is a power of two, and doubles whenever an entry would be overwritten before it
    /// expires.
    private var slots: [Slot] = [Slot(id: .absent, previous: 0)]
    private var last: UInt64 = 0
    private var expiredThrough: UInt64 = 0
    private var lastWhenAged: UInt64 = 0

    /// - Parameter previous: the position of the session's previous entry, or 0.
    /// - Returns: the position of the new entry.
    @inline(__always)
    mutating func append(_ id: MessageID, after previous: UInt64) -> UInt64 {
        let size = UInt64(self.slots.count)
        // Doubling copies each entry to both of the indices that its position can map to.
        if size < Self.capacity, self.last - self.expiredThrough >= size { self.slots += self.slots }
        self.slots[self.index(after: self.last)] = Slot(id: id, previous: previous)
        self.last &+= 1
        return self.last
    }

    /// The entries of a session that have neither expired nor been overwritten, oldest first.
    func chain(endingAt end: UInt64) -> [MessageID] {
        var ids: [MessageID] = []
        var position: UInt64 = end
        while position > self.expiredThrough, self.last - position < Self.capacity {
            let slot: Slot = self.slots[self.index(after: position - 1)]
            ids.append(slot.id)
            position = slot.previous
        }
        ids.reverse()
        return ids
    }

    /// Expires the entries that were added before the previous call.
    mutating func age() {
        self.expiredThrough = self.lastWhenAged
        self.lastWhenAged = self.last
    }

    @inline(__always)
    private func index(after position: UInt64) -> Int { Int(truncatingIfNeeded: position) & (self.slots.count - 1) }
}

extension Shard {
    /// Remembers an acknowledgement before the queue processes it. In a healthy cluster, this runs for every message to
    /// a persistent session.
    @inline(__always)
    func rememberAcknowledgement(_ kind: AckKind, _ packetID: UInt16, of session: Session) {
        guard kind == .pubAck || kind == .pubRec, let entry = session.state.queue.entryAwaiting(kind, packetID) else {
            return
        }
        var id: MessageID = session.state.queue.identity(of: entry)
        guard id.isPresent else { return }
        // Deliveries of wills and to share groups are not recorded under the identity of their message.
        if entry.share != 0 || id.isWill {
            guard let delivery = session.state.delivery(of: entry) else { return }
            id = delivery.id
        }
        session.lastAcknowledgement = self.recentAcknowledgements.append(id, after: session.lastAcknowledgement)
    }

    /// Whether a message with an identity may be sent at QoS 0. While the outbox delays messages, the delivery is
    /// remembered, because the session can migrate to a node that has yet to receive the message.
    @inline(never)
    func admitDowngraded(_ message: MessageView, for session: Session) -> Bool {
        // The client may not receive a QoS 0 message, so it gets a separate identity that cannot suppress a delivery at
        // a higher QoS.
        let id = MessageID(stream: message.id.stream | 1 << 63, sequence: message.id.sequence)
        guard !session.hasBeenSent(message.id), !session.hasBeenSent(id) else { return false }
        if self.shared.reconciliation.isRecording.load(ordering: .relaxed), session.expectsFromMerge(message) {
            return false
        }
        if self.shared.reconciliation.delaysForMerges.load(ordering: .relaxed) {
            session.lastAcknowledgement = self.recentAcknowledgements.append(id, after: session.lastAcknowledgement)
        }
        return true
    }
}

/// These methods change nothing, but without `mutating` each call would copy the log.
extension SessionQueue {
    /// The message in flight that is waiting for this acknowledgement.
    @inline(__always)
    mutating func entryAwaiting(_ kind: AckKind, _ packetID: UInt16) -> Entry? {
        guard self.inFlight > 0, var entry = self.entries.first else { return nil }
        if entry.packetID != packetID {
            guard let index = self.find(packetID) else { return nil }
            entry = self.entries[index]
        }
        switch (kind, entry.state) {
        case (.pubAck, .awaitingAck), (.pubRec, .awaitingReceived), (.pubComp, .awaitingComplete): return entry
        default: return nil
        }
    }

    @inline(__always)
    fileprivate mutating func identity(of entry: Entry) -> MessageID {
        guard entry.hasRecord else { return .absent }
        return self.records.withRecord(at: entry.offset, length: Int(entry.length)) { MessageRecord.identity(of: $0) }
    }
}
