import DunlinClusterTypes
package import NIOCore

/// Backlogs that are forwarded before the migration has finished.
///
/// A lagging peer's marker may reach the destination although the source has stopped waiting for it. The arriving
/// session then has messages from after the marker, and lacks earlier ones.
///
/// Once the session is in use, messages can only be appended. The source therefore sends this backlog as soon as it has
/// the marker too, without waiting for `taken`. The destination waits for it before it accepts the client, and queues
/// it ahead of the messages that followed the markers.
extension MigrationCore {
    // MARK: The source

    mutating func takeEarlyResiduals(_ key: ClaimKey) -> [Action] {
        let due: [NodeID] = self.outgoing[key]?.takeDueBacklogs() ?? []
        return due.map { .takeEarlyResidual(key, node: $0) }
    }

    /// The broker has encoded a lagging peer's backlog. The destination may have confirmed the session by now.
    package func onEarlyResidualTaken(_ key: ClaimKey, node: NodeID, _ image: ByteBuffer) -> [Action] {
        Self.sendResidual(key, of: node, image, isMarked: true)
    }

    // MARK: The destination

    /// Records which backlogs an arriving session must wait for. The session does not wait for a backlog whose source
    /// or lagging peer is dead.
    mutating func awaitEarlyResiduals(_ number: UInt64, _ source: String, now: NIODeadline) {
        guard let missing = self.claims[number]?.incoming[source]?.missingBacklogs else { return }
        let awaited: Set<NodeID> = missing.filter {
            self.isKnown($0) && self.peers.isMember($0.name) && self.peers.isMember(source)
        }
        let deadline: NIODeadline = now + self.settings.holdTimeout
        self.claims[number]?.incoming[source]?.awaitBacklogs(of: awaited, until: deadline)
    }

    mutating func onEarlyResidual(
        _ key: MigrationKey,
        _ node: NodeID,
        _ residual: Residual,
        now: NIODeadline
    ) -> [Action] {
        // If the session has not arrived completely, the source takes it back together with these messages.
        guard let claim = self.claims[key.number], let incoming = claim.incoming[key.source], incoming.isReceived,
            !incoming.isPartial
        else { return [] }
        let add = Action.addResidual(
            key.number,
            source: key.source,
            clientID: claim.message.clientID,
            residual.bytes,
            isLast: residual.isLast
        )
        guard residual.isLast else { return [add] }
        RecoveryBranch.backlogArrivesBeforeConnAck.mark()
        self.claims[key.number]?.incoming[key.source]?.onBacklog(of: node)
        return [add] + self.finishIfDone(key.number, now: now)
    }
}
