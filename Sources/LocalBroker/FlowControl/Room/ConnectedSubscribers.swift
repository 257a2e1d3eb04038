import Synchronization

/// Tells all shards which stored sessions have connected clients, while the disk is full. Safe on any thread.
///
/// Routes do not carry that, because a connection would then have to change all of its session's routes. Each shard
/// instead reports its clients once a second, and a new one at once.
final class ConnectedSubscribers: Sendable {
    enum State: Sendable {
        case offline
        /// The client has received all its messages, so a new one will not stay in memory for long.
        case ready
        /// The client is connected but behind, or its state is not known yet.
        case busy
    }

    /// The most unacknowledged data that a ready client has.
    private static let readyBytesMax: Int = 1 << 20

    /// Each shard's connected sessions, by slot.
    private let shards: Mutex<[Int: [UInt32: State]]> = Mutex([:])
    private let isInUse: Atomic<Bool> = Atomic(false)

    func state(of session: SubscriberID) -> State {
        self.shards.withLock { $0[Int(session.shard)].map { $0[session.slot] ?? .offline } ?? .busy }
    }

    /// Call it every second.
    func review(_ shared: BrokerShared) {
        let isFull: Bool = shared.storage?.space?.isFull == true
        guard self.isInUse.exchange(isFull, ordering: .relaxed) || isFull else { return }
        for mailbox in shared.mailboxes { mailbox.post(.command { self.report($0, isFull: isFull) }) }
    }

    func onConnected(_ session: Session) {
        guard self.isInUse.load(ordering: .relaxed) else { return }
        let (shard, slot, state): (Int, UInt32, State) = (session.location.shard, session.slot, Self.state(of: session))
        self.shards.withLock { $0[shard]?[slot] = state }
    }

    private func report(_ shard: Shard, isFull: Bool) {
        var states: [UInt32: State] = [:]
        for connection in shard.connections.values where isFull {
            guard let session: Session = connection.session, session.connection === connection else { continue }
            // A bridge stays connected to its local session while its uplink is down.
            if !connection.isParked || !session.isBridge { states[session.slot] = Self.state(of: session) }
        }
        let index: Int = shard.index
        self.shards.withLock { [states] in $0[index] = isFull ? states : nil }
    }

    private static func state(of session: Session) -> State {
        session.state.queue.waitingCount == 0 && session.state.queue.byteCount < Self.readyBytesMax ? .ready : .busy
    }
}
