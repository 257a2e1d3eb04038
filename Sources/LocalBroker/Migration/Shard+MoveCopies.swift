import NIOCore
import Protocol

/// What a move does so that a copy at a backup is of use if one of the two owners dies in the middle of it.
extension Shard {
    /// Longer than a silent backup is waited for.
    private static let copyPatience = TimeAmount.seconds(3)

    // MARK: The old owner

    /// Stores a message that a departing session leaves to its new owner.
    ///
    /// The message's sender forgets it when this node has confirmed it. Without it the copy would have a gap, which the new
    /// owner could not fill in the right place.
    func storeBeside(_ message: MessageView, _ entry: OutboundLog.Entry, _ session: Session, _ crossing: Crossing) {
        guard entry.share == 0, entry.qos != .atMostOnce, session.state.storedNumber != 0,
            self.shared.storage?.hasCopies == true
        else { return }
        var entry = entry
        session.state.log.setNumber(self.delivery.storedNumber(for: session), of: &entry)
        crossing.storedBeside.insert(entry.message)
        self.store(.enqueue(Stored.Delivery(entry, session), record: self.delivery.storedRecord(of: message)))
    }

    /// The move is over: these messages are at the new owner, or join the session's queue.
    func forgetStoredBeside(_ session: Session, _ crossing: Crossing) {
        for message in exchange(&crossing.storedBeside, with: []).sorted() {
            self.store(.delete(.delivery(session: session.state.storedNumber, message: message)))
        }
    }

    // MARK: The new owner

    /// Has the QoS 2 messages of a client wait until the backup has the session that it resumes. That may have come
    /// from another node just now, with the client or before it.
    ///
    /// A message that is sent again after this node's death is known as such by the session's copy. Without one the session
    /// goes on at its old owner, which would publish the message a second time.
    func awaitCopy(of session: Session) {
        guard session.state.storedNumber != 0, self.shared.storage?.hasCopies == true else { return }
        session.copyAwaitedUntil = self.now + Self.copyPatience
        self.whenStored { session.copyAwaitedUntil = .distantPast }
    }
}
