import NIOCore
import Synchronization

/// Counts a client's recently dropped messages by cause. They are reported once a second, because a single message may
/// be dropped for many clients.
struct RecentDrops {
    private var counts: [(cause: DroppedMessages.Cause, count: Int)] = []
    /// The discarded QoS 1 and 2 messages that have been counted, but not yet attributed to the client.
    var discarded: [DiscardReason: Int] = [:]

    mutating func add(_ count: Int, _ cause: DroppedMessages.Cause) {
        if let index = self.counts.firstIndex(where: { $0.cause == cause }) {
            self.counts[index].count += count
        } else {
            self.counts.append((cause, count))
        }
    }

    func messages(for clientID: String) -> [DroppedMessages] {
        self.counts.map { DroppedMessages(clientID: clientID, count: $0.count, cause: $0.cause) }
    }
}

extension Shard {
    private static let dropsTime = TimeAmount.seconds(1)

    /// Records that messages for a client were dropped.
    func noteDropped(_ count: Int = 1, of session: Session, _ cause: DroppedMessages.Cause) {
        session.bridge?.countDropped(count)
        if self.notes(.dropped) {
            self.noteEvent(DroppedMessages(clientID: session.clientID.text, count: count, cause: cause))
        }
        self.beginDrops(of: session)
        session.drops?.add(count, cause)
        if cause == .queueFull { self.noteDiscarded(count, of: session, .queueFull) }
    }

    func beginDrops(of session: Session) {
        guard session.drops == nil else { return }
        session.drops = RecentDrops()
        self.droppingSessions.append(session)
        guard self.droppingSessions.count == 1 else { return }
        let bound = NIOLoopBound(self, eventLoop: self.eventLoop)
        self.eventLoop.scheduleTask(in: Self.dropsTime) { bound.value.reportDrops() }
    }

    func reportDrops() {
        let sessions = self.droppingSessions
        self.droppingSessions = []
        for session in sessions {
            let clientID = session.clientID.text
            for (reason, count) in session.drops?.discarded ?? [:] {
                self.attribute(discarded: count, to: session, reason)
            }
            for messages in session.drops.take()?.messages(for: clientID) ?? [] {
                self.notify(.dropped(messages), of: clientID)
            }
        }
    }
}
