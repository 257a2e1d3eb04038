/// Puts stored deliveries into the queues of a `SessionLoadPlan`'s sessions: the first ones into memory, and the others
/// into the tails. It has no I/O.
///
/// The writer deletes deliveries without a session in the background. It needs those delivery rows to find their
/// messages, so sessions that end during loading must not be removed with `deleteSession`.
final class QueueLoader {
    /// How many queued messages are read at startup. The others are read when their clients connect.
    static let countMax: Int = 20_000
    private static let bytesMax: Int = 4 << 20

    var changes: [JournalEntry] = []
    private(set) var counts: MessageCounts = MessageCounts()
    private(set) var lastMessage: UInt64 = 0
    /// The numbers of the missing sessions that have deliveries.
    private(set) var orphans: Set<UInt64> = []
    private let sessions: [UInt64: SessionLoadPlan.Item]
    private let queueMemoryBytes: Int
    private var loaded: (count: Int, bytes: Int) = (0, 0)
    /// Deliveries are ordered by session, so most need no lookup.
    private var current: (number: UInt64, item: SessionLoadPlan.Item?)?

    init(_ plan: SessionLoadPlan, queueMemoryBytes: Int) {
        (self.sessions, self.queueMemoryBytes) = (plan.sessions, queueMemoryBytes)
    }

    private func item(of delivery: Stored.Delivery) -> SessionLoadPlan.Item? {
        if self.current?.number != delivery.session {
            self.current = (delivery.session, self.sessions[delivery.session])
        }
        return self.current?.item
    }

    /// Whether the delivery's message is to be read into memory.
    func wants(_ delivery: Stored.Delivery) -> Bool {
        self.counts.add(delivery.message)
        self.lastMessage = max(self.lastMessage, delivery.message)
        guard let item = self.item(of: delivery), !item.isOutbox else { return false }
        // A residual queue's messages may have to move to another session.
        if item.isResidualQueue { return true }
        let hasRoom: Bool = self.loaded.count < Self.countMax && self.loaded.bytes < Self.bytesMax
        guard item.session.takes(delivery, memory: hasRoom ? self.queueMemoryBytes : 0) else { return false }
        self.loaded = (self.loaded.count + 1, self.loaded.bytes + Int(delivery.size))
        return true
    }

    func add(_ delivery: Stored.Delivery, _ message: StoredMessage?) {
        guard let item = self.item(of: delivery) else {
            _ = self.orphans.insert(delivery.session)
            return
        }
        guard let message else { return item.session.addToTail(delivery) }
        if item.session.add(message) { return }
        self.changes.append(.delete(.delivery(session: delivery.session, message: delivery.message)))
    }

    func isInTail(_ session: UInt64) -> Bool {
        self.sessions[session].map { $0.session.state.queue.tail.count > 0 } ?? true
    }

    func add(to session: UInt64, _ tail: TailSummary) {
        for message in tail.messages { self.counts.add(message) }
        self.lastMessage = max(self.lastMessage, tail.messages.last ?? 0)
        self.sessions[session]?.session.addToTail(tail)
    }
}
