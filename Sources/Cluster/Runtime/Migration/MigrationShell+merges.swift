import DunlinClusterCore
import LocalBroker
import Logging
import NIOCore
import Support

/// Merging the two sessions of one client, and adopting offered sessions.
///
/// A network partition can leave a client with a session on each side. When a link is first established, or is restored
/// after at least a second, a node therefore lists all its sessions and their epochs in `owned` messages. The node with
/// the newer session claims the older one, which closes that session's connection. It adds the subscriptions and
/// messages that the newer session lacks, except those that a ledger excludes and QoS 2 messages that the client has
/// already received.
///
/// The claims for merges and for adoptions are both transfers. No client has connected, so they neither trigger a
/// promotion nor release a postponed will.
extension MigrationShell {
    func listSessions(_ peer: String) {
        self.endedSessions.notify(peer)
        let bound = NIOLoopBound(self, eventLoop: self.loop)
        // The future fails only if the event loops have shut down, and then there are no links.
        self.broker.heldSessions().whenSuccess { sessions in
            // A session without an epoch is still arriving. Its claim or its adoption announces it.
            for message in MigrationMessage.owned(all: sessions.filter { $0.epoch > 0 }) {
                bound.value.hub.send(control: message.encode(), to: peer)
            }
        }
    }

    private func logMerge(of session: HeldSession, with peer: String) {
        // Every session has a provisional copy after a network partition, so merging one is routine.
        let suppressed = session.isProvisional ? nil : self.mergeLines.takeLine(self.loop.now)
        var metadata: Logger.Metadata = ["client": "\(session.clientID.logged)", "peer": "\(peer.nodeDisplayName)"]
        if let suppressed, suppressed > 0 { metadata["unsaid"] = "\(suppressed)" }
        self.logger.log(
            level: suppressed == nil ? .debug : .notice,
            "client has sessions on two nodes; merging them",
            metadata: metadata
        )
    }

    /// Makes the node with the newer of a client's two sessions claim the older one.
    ///
    /// - Parameter since: the time of the first attempt, if this is a retry.
    func compare(_ session: HeldSession, _ peer: String, since: NIODeadline? = nil) {
        guard self.queue[session.clientID]?.queries(peer) != true else { return }
        let name = self.hub.configuration.name
        let bound = NIOLoopBound(self, eventLoop: self.loop)
        // With equal epochs, a host wins over its promoted replica, because an interrupted transfer may have left the
        // start of the queue on the host and the remainder in the replica. Otherwise the greater name wins.
        let winsTie: Bool =
            PromotedReplica.isHosted(peer, by: name) || (name > peer && !PromotedReplica.isHosted(name, by: peer))
        self.broker.merge(session) { epoch in
            epoch == session.epoch ? winsTie : epoch > session.epoch
        } done: { merge in
            switch merge {
            case .claim(let claim):
                bound.value.logMerge(of: session, with: peer)
                bound.value.merge(claim, peer)
            case .older(let own): bound.value.hub.send(control: MigrationMessage.owned([own]).encode(), to: peer)
            case .later:
                // Do not retry if the peer is gone, because it announces its sessions again when it returns.
                guard bound.value.hub.peers[peer] != nil else { return }
                let first: NIODeadline = since ?? bound.eventLoop.now
                bound.value.mergeRetries.add([peer, session.clientID], since: first) { [weak shell = bound.value] in
                    shell?.compare(session, peer, since: first)
                }
            }
        }
    }

    /// Adopts a session that a peer offers.
    func adopt(_ session: OfferedSession, _ peer: String) {
        guard self.queue[session.clientID]?.queries(peer) != true else { return self.expedite(session.clientID) }
        let bound = NIOLoopBound(self, eventLoop: self.loop)
        self.broker.adopt(session) { claim in
            if let claim {
                bound.value.merge(claim, peer)
            } else {
                let held = HeldSession(clientID: session.clientID, epoch: session.epoch)
                bound.value.compare(held, peer)
            }
        }
    }
}
