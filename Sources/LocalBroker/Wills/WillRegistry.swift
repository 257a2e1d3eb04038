import NIOCore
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
        /// Clients of this node whose connections may need a new epoch, or must be closed.
        var contested: Set<UInt64> = []
        var open: [UInt64: OpenConnection] = [:]

        /// Whether the will is presumed, although its connection is open here and still the client's latest.
        func refutes(_ will: MessageID) -> Bool {
            guard will.isPresumed, let open: OpenConnection = self.open[will.connection.client] else { return false }
            let latest: UInt64 = self.log[will.connection.client]?.epoch ?? 0
            return open.ownsPresumedWill(epoch: will.sequence) && latest <= open.epochs.upperBound
        }

        func hasDeliveredWill(of connection: AcceptedConnection) -> Bool {
            guard let notice: ConnectionLog.Entry = self.log[connection.deliveryNotice.client] else { return false }
            return self.open[connection.client]?.ownsPresumedWill(epoch: notice.epoch) == true
        }

        /// The connection with the epoch that it has taken to supersede a false will, if any.
        func current(_ connection: AcceptedConnection) -> AcceptedConnection {
            guard let epochs = self.open[connection.client]?.epochs, epochs.contains(connection.epoch) else {
                return connection
            }
            return AcceptedConnection(client: connection.client, epoch: epochs.upperBound)
        }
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
    /// The peer that this node lost last, if all others were present then and have been since.
    let soleLostPeer = Mutex<String?>(nil)
    /// Stored wills have been loaded, and the subscriptions of the other nodes may not be known yet.
    let awaitsRoutes = Atomic<Bool>(false)
    /// For a promoted replica, the records of the wills that it has published.
    let publishedRecords = Mutex(ByteBuffer())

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

    /// Returns the identity with which a contested connection is the latest; nil if it has not outlived a later one.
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
    /// - Returns: the open connections whose presumed wills are among them. They have taken the following epochs.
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
