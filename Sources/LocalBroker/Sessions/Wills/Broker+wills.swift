package import NIOCore
import Synchronization

/// The interface through which the cluster keeps each will ahead of the messages of its client's later connections. For
/// the link loop only.
extension Broker {
    /// Gives wills identities and records connections from now on.
    ///
    /// - Parameter hostRetained: for a promoted replica, the retained messages of the node that hosts it.
    package func enableWillOrdering(hostRetained: RetainedStore? = nil) {
        self.shared.wills.hostRetained.withLock { $0 = hostRetained }
        self.shared.wills.enable(at: self.shared.makeStamp())
    }

    /// The node had peers before it restarted, so its clients may reconnect elsewhere without its knowledge.
    package func notePreviousPeers() {
        self.shared.wills.hasPreviousPeers.store(true, ordering: .relaxed)
    }

    /// The connections that this node has learned of after `serial`; nil if there are none.
    package func connections(after serial: UInt64, countMax: Int, selection: ConnectionSelection) -> ConnectionPage? {
        self.shared.wills.page(after: serial, countMax: countMax, selection: selection)
    }

    /// Records connections that a peer has announced.
    package func noteConnections(_ connections: [AcceptedConnection], source: ConnectionPosition? = nil) {
        guard let highest = connections.lazy.map(\.epoch).max() else { return }
        self.shared.observe(epoch: highest)
        let refuting: [OpenConnection] = self.shared.wills.note(
            connections,
            source: source,
            nowSeconds: self.linkLoop.now.seconds
        )
        guard !refuting.isEmpty else { return }
        for topic in refuting.compactMap(\.clearedTopic) { self.linkShard.protectValue(of: topic) }
        self.linkShard.wills.renewContested()
    }

    /// A member has become unreachable.
    ///
    /// - Parameter isOnly: all other members are present.
    package func onMemberLost(_ name: String, epoch: UInt64, isOnly: Bool) {
        self.shared.wills.soleLostPeer.withLock { $0 = isOnly ? (name, epoch) : nil }
    }

    /// Whether this node has published a will of the client within the last few seconds.
    package func hasRecentWill(of clientID: String) -> Bool {
        self.shared.wills.hasRecentlyPublished(willOf: ClientID(text: clientID), nowSeconds: self.linkLoop.now.seconds)
    }

    /// Passes the record of each will that a promoted replica publishes to `body`, within the will's tick. A promoted
    /// replica has only one shard.
    package func observePublishedWills(_ body: @escaping (ByteBuffer) -> Void) {
        self.linkShard.onWillPublished = body
    }

    /// Publishes the stored wills that belong to no session.
    package func publishOrphanedWills() {
        self.linkShard.publishOrphanedWills()
    }

    /// Calls `body` when every message routed so far has reached its sessions and peer outlets.
    package func drainShards(_ body: @escaping () -> Void) {
        ShardDrain.run(from: self.linkShard, body)
    }
}
