import NIOCore
import Synchronization

/// How many messages a client has lost lately, by cause. Told once a second, as each message may be lost by many clients.
struct RecentDrops {
    private var counts: [(cause: DroppedMessages.Cause, count: Int)] = []
    /// How many of the messages that were too large had QoS 1 or 2.
    var acknowledgedTooLarge: Int = 0

    var queueFull: Int { self.counts.first { $0.cause == .queueFull }?.count ?? 0 }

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

    /// Messages for a client were dropped.
    func noteDropped(_ count: Int = 1, of session: Session, _ cause: DroppedMessages.Cause) {
        session.bridge?.countDropped(count)
        if self.notes(.dropped) {
            self.noteEvent(DroppedMessages(clientID: session.clientID.text, count: count, cause: cause))
        }
        if session.drops == nil {
            session.drops = RecentDrops()
            self.droppingSessions.append(session)
            if self.droppingSessions.count == 1 {
                let bound = NIOLoopBound(self, eventLoop: self.eventLoop)
                self.eventLoop.scheduleTask(in: Self.dropsTime) { bound.value.tellDrops() }
            }
        }
        session.drops?.add(count, cause)
    }

    private func tellDrops() {
        let sessions = self.droppingSessions
        self.droppingSessions = []
        let losses: LossLog = self.shared.losses.withLock { $0 }
        for session in sessions {
            let clientID = session.clientID.text
            if let drops: RecentDrops = session.drops, drops.queueFull + drops.acknowledgedTooLarge > 0 {
                losses.recent.withLock {
                    $0.add(queueFull: drops.queueFull, tooLarge: drops.acknowledgedTooLarge, of: clientID, now: .now())
                }
            }
            for messages in session.drops.take()?.messages(for: clientID) ?? [] {
                self.tell(.dropped(messages), of: clientID)
            }
        }
    }
}
