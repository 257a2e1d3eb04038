import NIOCore
import Synchronization

/// Decides which wills are stale, so that no will arrives after the messages of its client's next connection.
///
/// A device typically publishes "online" when it connects, and has "offline" as its will. In a cluster, the old
/// connection can end on one node while the new one begins on another, and a failover or a network partition can delay
/// the will for a long time. If the will arrived last, subscribers would take a connected device for offline.
///
/// The invariant is that a will arrives before anything that a later connection of its client publishes, or not at all.
///
/// - Each connection has an *epoch*, which is higher than those of the client's earlier connections. A will's identity
///   consists of the client and that epoch, so it is the same on every node that publishes it.
/// - The `ConnectionLog` has the latest known epoch of each client. Links announce a connection ahead of its messages.
/// - A will is *superseded* if a later connection of its client is known. Each node drops such a will (`admit`). A node
///   that knows of no later connection cannot have received its messages either, and so can route the will.
/// - A will is *presumed* if it is published without proof that its connection has ended, because its node is
///   unreachable. It is *false* if the connection is still open.
///
/// If a client leaves node A and reconnects to node B, a subscriber's node sees one of two orders:
///
/// ```text
/// first                    second                   third              the subscriber receives
/// A: will, epoch 5         B: connection, epoch 8   B: "online"        the will, then "online"
/// B: connection, epoch 8   B: "online"              A: will, epoch 5   only "online"
/// ```
///
/// Further rules cover the places where a message could overtake a will:
///
/// - Between shards: a client whose will was just routed is accepted only after a `ShardDrain`.
/// - In a session's queue: QoS 0 messages bypass the queue, so a `WillGate` holds them while a will waits there.
/// - In a migration or merge: superseded wills are removed from the messages that are appended to another queue
///   (`WillOrdering.withoutSuperseded`).
/// - In the retained store, which orders by timestamp: a will normally gets the lowest timestamp that replaces the
///   current value, and a later connection's value is raised above it (`Shard.raiseLaterValue`).
///
/// Failures have these effects:
///
/// - If a node fails, its wills are published from its replica, or from its own storage after a restart. `LateWills`
///   handles devices that have meanwhile returned with another client ID.
/// - After a network partition, a connection whose will was presumed takes a higher epoch, which supersedes the false
///   will. If a subscriber has already received it, the client is disconnected, so that it announces itself again.
/// - A third node can receive a false will before it learns of that higher epoch. If the sender is the only peer that it
///   has lost, it drops the will from links and merged queues. `RetainedCatchUp` waits before it sends a presumed will.
/// - If the log has forgotten a connection, a stale will can get through, but a valid will is never dropped.
/// - If a connection receives data more than 5 s after its node learned of a higher epoch, it has not been replaced.
///   Within a second it takes that epoch plus 1 and is announced again, and its will is stored again.
/// - A restart loses most of the log. While a member is absent, a client without an entry therefore gets an epoch above
///   the timestamp of any will that is retained on its will topic.
///
/// Shared by all shards. `WillOrdering` applies the decisions on each of them.
final class WillRegistry: Sendable {
    private struct State {
        var log: ConnectionLog = ConnectionLog()
        /// Clients whose wills may still be in transit between this node's shards.
        var inTransit: RecentClients = RecentClients()
        /// Clients whose wills may still be in transit from this node to its peers.
        var published: RecentClients = RecentClients()
        /// Clients of this node whose connections may need a new epoch, or must be closed.
        var contested: Set<UInt64> = []
        var open: [UInt64: OpenConnection] = [:]

        /// Whether the will is false: it is presumed, but its connection is open here and still the client's latest.
        func refutes(_ will: MessageID) -> Bool {
            guard will.isPresumed, let open: OpenConnection = self.open[will.connection.client] else { return false }
            let latest: UInt64 = self.log[will.connection.client]?.epoch ?? 0
            return open.ownsPresumedWill(epoch: will.sequence) && latest <= open.epochs.upperBound
        }

        func hasDeliveredWill(of connection: AcceptedConnection) -> Bool {
            guard let notice: ConnectionLog.Entry = self.log[connection.deliveryNotice.client] else { return false }
            return self.open[connection.client]?.ownsPresumedWill(epoch: notice.epoch) == true
        }

        /// The connection with its current epoch, which is higher if it has superseded a false will.
        func current(_ connection: AcceptedConnection) -> AcceptedConnection {
            guard let epochs = self.open[connection.client]?.epochs, epochs.contains(connection.epoch) else {
                return connection
            }
            return AcceptedConnection(client: connection.client, epoch: epochs.upperBound)
        }
    }

    /// A connection counts as the client's latest if it is still active this long after a later connection became
    /// known.
    private static let outlivingSeconds: Int = 5
    /// How long connections are remembered. With all members present, an older connection has ended and its will has
    /// been handled long before this time.
    private static let retentionSeconds: Int = 3600

    private let state: Mutex<State> = Mutex(State())
    /// A copy of the log's serial, so that links need no lock to see that nothing is new.
    private let lastSerial: Atomic<UInt64> = Atomic(0)
    private let enabledAt: Atomic<UInt64> = Atomic(0)
    /// For a promoted replica, the retained messages of the node that hosts it.
    let hostRetained: Mutex<RetainedStore?> = Mutex(nil)
    /// The node had peers before it restarted.
    let hasPreviousPeers: Atomic<Bool> = Atomic(false)
    /// The peer that this node lost last, if all others were present then and have been since.
    let soleLostPeer = Mutex<(name: String, epoch: UInt64)?>(nil)
    /// Stored wills have been loaded, and the subscriptions of the other nodes may not be known yet.
    let awaitsRoutes = Atomic<Bool>(false)

    var serial: UInt64 { self.lastSerial.load(ordering: .acquiring) }

    /// The timestamp at which the broker became a cluster node; 0 if it is embedded on its own.
    var startStamp: UInt64 { self.enabledAt.load(ordering: .relaxed) }

    func enable(at stamp: HybridTimestamp) {
        self.enabledAt.store(stamp.rawValue, ordering: .relaxed)
    }

    // MARK: Connections

    /// The epoch for a new connection. It leaves room for the last will's presumed and renewed identities.
    ///
    /// - Parameter earlier: a timestamp that precedes the connection, in case the registry does not know the client.
    func epoch(for proposed: AcceptedConnection, orAfter earlier: @autoclosure () -> UInt64 = 0) -> UInt64 {
        let latest: UInt64 = self.state.withLock { $0.log[proposed.client]?.epoch } ?? earlier()
        return max(proposed.epoch, min(latest, UInt64.max - 3) + 3)
    }

    /// Records a connection to this node.
    ///
    /// - Returns: false if a will of the client may be in transit. The caller must drain the shards and try again.
    func accept(_ connection: AcceptedConnection, will: StoredWill? = nil, nowSeconds: Int) -> Bool {
        self.state.withLock { (state) -> Bool in
            if state.inTransit.contains(connection.client, nowSeconds: nowSeconds) {
                state.inTransit.remove(connection.client)
                return false
            }
            state.log.note(connection, isLocal: true, nowSeconds: nowSeconds)
            state.open[connection.client] = will.map {
                OpenConnection(
                    epochs: connection.epoch...connection.epoch,
                    clearedTopic: $0.retain && $0.payload.isEmpty ? $0.topic : nil
                )
            }
            if state.log.isSuperseded(connection) { state.contested.insert(connection.client) }
            self.lastSerial.store(state.log.serial, ordering: .releasing)
            return true
        }
    }

    /// Records the end of a connection to this node.
    ///
    /// - Returns: the identity of its will. A connection that has outlived a later one counts as the latest, which
    ///   happens if two devices share a client ID across a network partition.
    func close(_ connection: AcceptedConnection, lastReadSeconds: Int) -> MessageID {
        self.state.withLock { (state) -> MessageID in
            let current: AcceptedConnection = state.current(connection)
            state.log.setLocal(connection.client, false)
            state.contested.remove(connection.client)
            state.open[connection.client] = nil
            let latest: ConnectionLog.Entry? = state.log[connection.client]
            return MessageID(willOf: Self.outliving(current, latest, lastReadSeconds: lastReadSeconds) ?? current)
        }
    }

    var contestedClients: Set<UInt64> { self.state.withLock { $0.contested } }

    /// Whether a subscriber at any node has received the will of this open connection.
    func hasDeliveredWill(of connection: AcceptedConnection) -> Bool {
        self.state.withLock { $0.hasDeliveredWill(of: connection) }
    }

    /// Resolves a contested connection, giving it a higher epoch if it has outlived a later connection of its client.
    ///
    /// - Returns: the identity under which it is the client's latest connection; nil if it remains superseded, or if a
    ///   subscriber has received its will.
    func renew(_ connection: AcceptedConnection, lastReadSeconds: Int, nowSeconds: Int) -> AcceptedConnection? {
        self.state.withLock { (state) -> AcceptedConnection? in
            guard !state.hasDeliveredWill(of: connection) else { return nil }
            let latest: ConnectionLog.Entry? = state.log[connection.client]
            let current: AcceptedConnection = state.current(connection)
            guard state.log.isSuperseded(current) else {
                state.contested.remove(connection.client)
                return current
            }
            guard let renewed = Self.outliving(current, latest, lastReadSeconds: lastReadSeconds) else { return nil }
            state.contested.remove(connection.client)
            state.open[connection.client]?.epochs = renewed.epoch...renewed.epoch
            state.log.note(renewed, isLocal: true, nowSeconds: nowSeconds)
            self.lastSerial.store(state.log.serial, ordering: .releasing)
            return renewed
        }
    }

    /// The identity of a connection that has outlived `latest`; nil if it has not.
    private static func outliving(
        _ connection: AcceptedConnection,
        _ latest: ConnectionLog.Entry?,
        lastReadSeconds: Int
    ) -> AcceptedConnection? {
        guard let latest, latest.epoch > connection.epoch,
            lastReadSeconds > Int(latest.notedAtSeconds) + Self.outlivingSeconds
        else { return nil }
        return AcceptedConnection(client: connection.client, epoch: min(latest.epoch, UInt64.max - 1) + 1)
    }

    /// Records connections that a peer has announced.
    ///
    /// - Returns: the open connections whose presumed wills are among them. Each has taken the next epoch.
    @discardableResult
    func note(
        _ connections: [AcceptedConnection],
        source: ConnectionPosition? = nil,
        nowSeconds: Int
    ) -> [OpenConnection] {
        self.state.withLock { (state) -> [OpenConnection] in
            var refuting: [OpenConnection] = []
            for connection in connections {
                let known: ConnectionLog.Entry? = state.log.note(connection, source: source, nowSeconds: nowSeconds)
                let subject: UInt64 = connection.deliveryNotice.client
                if state.open[subject]?.ownsPresumedWill(epoch: connection.epoch) == true {
                    state.contested.insert(subject)
                }
                guard let known, known.isLocal, known.epoch < connection.epoch else { continue }
                state.contested.insert(connection.client)
                guard let open: OpenConnection = state.open[connection.client],
                    open.ownsPresumedWill(epoch: connection.epoch),
                    connection.epoch < UInt64.max
                else { continue }
                let renewed = AcceptedConnection(client: connection.client, epoch: connection.epoch + 1)
                state.open[connection.client]?.epochs = open.epochs.lowerBound...renewed.epoch
                state.log.note(renewed, isLocal: true, nowSeconds: nowSeconds)
                refuting.append(open)
            }
            self.lastSerial.store(state.log.serial, ordering: .releasing)
            return refuting
        }
    }

    /// Forgets connections older than `retentionSeconds`. Call it only while all members are present, because one that
    /// returns may bring a will of any age.
    func forgetOldConnections(nowSeconds: Int) {
        self.state.withLock { $0.log.forget(notedBeforeSeconds: nowSeconds - Self.retentionSeconds) }
    }

    /// Returns nil if the log ends at `serial`.
    func page(after serial: UInt64, countMax: Int, selection: ConnectionSelection = .direct) -> ConnectionPage? {
        guard serial != self.serial else { return nil }
        return self.state.withLock { (state) -> ConnectionPage in
            assert(state.log.serial == self.serial, "links see each new connection without taking the lock")
            return state.log.page(after: serial, countMax: countMax, selection: selection)
        }
    }

    // MARK: Wills

    /// Whether a will may be routed. If so, the client's next connection waits until the will has been delivered.
    ///
    /// - Parameter isOwn: this node publishes the will, rather than receiving it from a peer.
    func admit(_ will: MessageID, isOwn: Bool, nowSeconds: Int) -> Bool {
        let connection: AcceptedConnection = will.connection
        return self.state.withLock { (state) -> Bool in
            guard !state.log.isSuperseded(connection), !state.refutes(will) else { return false }
            state.inTransit.insert(connection.client, nowSeconds: nowSeconds)
            if isOwn { state.published.insert(connection.client, nowSeconds: nowSeconds) }
            return true
        }
    }

    func hasRecentlyPublished(willOf clientID: ClientID, nowSeconds: @autoclosure () -> Int) -> Bool {
        if self.state.withLock({ $0.published.isEmpty }) { return false }
        let client: UInt64 = AcceptedConnection(clientID).client
        let now: Int = nowSeconds()
        return self.state.withLock { $0.published.contains(client, nowSeconds: now) }
    }

    func isSuperseded(_ will: MessageID, asOf serial: UInt64) -> Bool {
        self.state.withLock { $0.log.isSuperseded(will.connection, asOf: serial) || $0.refutes(will) }
    }

    /// Whether a connection that is open at this node proves the will false.
    func refutes(_ will: MessageID) -> Bool { self.state.withLock { $0.refutes(will) } }

    /// Whether this node or another one has proven the will false.
    func isRefuted(_ will: MessageID) -> Bool {
        will.isPresumed
            && self.state.withLock { $0.refutes(will) || $0.log[will.connection.client]?.epoch == will.sequence &+ 1 }
    }

    func isSuperseded(_ will: MessageID, before epoch: UInt64) -> Bool {
        self.state.withLock { $0.log.isSuperseded(will.connection, before: epoch) }
    }
}
