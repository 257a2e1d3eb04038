import Synchronization

/// Decides which wills are stale. Shared by all shards.
///
/// A will must arrive before anything that a later connection of its client publishes, or not at all. Links announce a
/// connection ahead of its messages, so a node can safely route a will as long as it knows of no later connection.
final class WillRegistry: Sendable {
    private struct State {
        var log: ConnectionLog = ConnectionLog()
        /// Clients whose wills may still be in transit between this node's shards.
        var inTransit: RecentClients = RecentClients()
        /// Clients whose wills may still be in transit from this node to its peers.
        var published: RecentClients = RecentClients()
        /// Clients that are connected to this node although a connection with a higher epoch is known.
        var contested: Set<UInt64> = []
    }

    /// A connection that is still active this long after a later one became known has not been replaced by it.
    private static let outlivingSeconds: Int = 5
    /// With all members present, an older connection has ended and its will has been handled long before this time.
    private static let retentionSeconds: Int = 3600

    private let state: Mutex<State> = Mutex(State())
    /// A copy of the log's serial, so that links need no lock to see that nothing is new.
    private let lastSerial: Atomic<UInt64> = Atomic(0)
    private let enabledAt: Atomic<UInt64> = Atomic(0)
    /// For a promoted replica, the retained messages of the node that hosts it.
    let hostRetained: Mutex<RetainedStore?> = Mutex(nil)
    /// The node had peers before it restarted.
    let hasFormerPeers: Atomic<Bool> = Atomic(false)

    var serial: UInt64 { self.lastSerial.load(ordering: .acquiring) }

    /// The timestamp at which the broker became a cluster node; 0 if it is embedded on its own.
    var startStamp: UInt64 { self.enabledAt.load(ordering: .relaxed) }

    func enable(at stamp: HybridTimestamp) {
        self.enabledAt.store(stamp.rawValue, ordering: .relaxed)
    }

    // MARK: Connections

    /// The epoch for a new connection. It leaves room for the identity that `close` may have given to the last will.
    func epoch(for proposed: AcceptedConnection) -> UInt64 {
        let latest: UInt64 = self.state.withLock { $0.log[proposed.client]?.epoch ?? 0 }
        return max(proposed.epoch, min(latest, UInt64.max - 2) + 2)
    }

    /// Records a connection to this node.
    ///
    /// - Returns: false if a will of the client may be in transit. The caller must drain the shards and try again.
    func accept(_ connection: AcceptedConnection, nowSeconds: Int) -> Bool {
        self.state.withLock { (state) -> Bool in
            if state.inTransit.contains(connection.client, nowSeconds: nowSeconds) {
                state.inTransit.remove(connection.client)
                return false
            }
            state.log.note(connection, isLocal: true, nowSeconds: nowSeconds)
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
        let latest: ConnectionLog.Entry? = self.state.withLock { (state) -> ConnectionLog.Entry? in
            state.log.setLocal(connection.client, false)
            state.contested.remove(connection.client)
            return state.log[connection.client]
        }
        return MessageID(willOf: Self.outliving(connection, latest, lastReadSeconds: lastReadSeconds) ?? connection)
    }

    /// The clients that are connected to this node although a connection with a higher epoch is known.
    var contestedClients: Set<UInt64> { self.state.withLock { $0.contested } }

    /// Whether another node has published the will of this connection. See `MessageID.markPresumed`.
    func isPresumedEnded(_ connection: AcceptedConnection) -> Bool {
        self.state.withLock { $0.log[connection.client]?.epoch == connection.epoch &+ 1 }
    }

    /// Records an open connection as the latest if it has outlived a later one, and returns its new identity.
    func renew(_ connection: AcceptedConnection, lastReadSeconds: Int, nowSeconds: Int) -> AcceptedConnection? {
        self.state.withLock { (state) -> AcceptedConnection? in
            let latest: ConnectionLog.Entry? = state.log[connection.client]
            guard let renewed = Self.outliving(connection, latest, lastReadSeconds: lastReadSeconds) else { return nil }
            state.contested.remove(connection.client)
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
    func note(_ connections: [AcceptedConnection], source: ConnectionPosition? = nil, nowSeconds: Int) {
        self.state.withLock { state in
            for connection in connections {
                let known: ConnectionLog.Entry? = state.log.note(connection, source: source, nowSeconds: nowSeconds)
                if let known, known.isLocal, known.epoch < connection.epoch {
                    state.contested.insert(connection.client)
                }
            }
            self.lastSerial.store(state.log.serial, ordering: .releasing)
        }
    }

    /// Call only while all members are present, as one that returns may bring a will of any age.
    func forgetOldConnections(nowSeconds: Int) {
        self.state.withLock { $0.log.forget(notedBeforeSeconds: nowSeconds - Self.retentionSeconds) }
    }

    /// Returns nil if the log ends at `serial`.
    func page(after serial: UInt64, countMax: Int, selection: ConnectionSelection = .direct) -> ConnectionPage? {
        guard serial != self.serial else { return nil }
        return self.state.withLock { $0.log.page(after: serial, countMax: countMax, selection: selection) }
    }

    // MARK: Wills

    /// Whether a will may be routed. If so, its client's next connection waits for it.
    ///
    /// - Parameter isOwn: this node publishes the will, rather than receiving it from a peer.
    func admit(_ will: MessageID, isOwn: Bool, nowSeconds: Int) -> Bool {
        let connection: AcceptedConnection = will.connection
        return self.state.withLock { (state) -> Bool in
            guard !state.log.isSuperseded(connection) else { return false }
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
        self.state.withLock { $0.log.isSuperseded(will.connection, asOf: serial) }
    }

    func isSuperseded(_ will: MessageID, before epoch: UInt64) -> Bool {
        self.state.withLock { $0.log.isSuperseded(will.connection, before: epoch) }
    }
}
