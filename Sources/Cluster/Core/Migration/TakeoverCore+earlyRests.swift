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
extension TakeoverCore {
    // MARK: The source

    mutating func takeEarlyRests(_ key: ClaimKey) -> [Action] {
        let due: [NodeID] = self.departures[key]?.takeDueBacklogs() ?? []
        return due.map { .takeEarlyRest(key, node: $0) }
    }

    /// The broker has encoded a lagging peer's backlog. The destination may have confirmed the session by now.
    package func onEarlyRestTaken(_ key: ClaimKey, node: NodeID, _ image: ByteBuffer) -> [Action] {
        Self.sendRest(key, of: node, image, isMarked: true)
    }

    // MARK: The destination

    /// Records which backlogs an arriving session must wait for. It waits for none whose source or lagging peer is
    /// dead.
    mutating func awaitEarlyRests(_ number: UInt64, _ oldOwner: String, now: NIODeadline) {
        guard let missing = self.claims[number]?.arrivals[oldOwner]?.missingBacklogs else { return }
        let awaited: Set<NodeID> = missing.filter {
            self.isKnown($0) && self.peers.isMember($0.name) && self.peers.isMember(oldOwner)
        }
        let deadline: NIODeadline = now + self.settings.holdTimeout
        self.claims[number]?.arrivals[oldOwner]?.awaitBacklogs(of: awaited, until: deadline)
    }

    mutating func onEarlyRest(_ key: MoveKey, _ node: NodeID, _ rest: Rest, now: NIODeadline) -> [Action] {
        // In any other case, the source takes the session back together with these messages.
        guard let claim = self.claims[key.number], let arrival = claim.arrivals[key.oldOwner], arrival.isReceived,
            !arrival.isPartial
        else { return [] }
        let add = Action.addRest(
            key.number,
            oldOwner: key.oldOwner,
            clientID: claim.message.clientID,
            rest.bytes,
            isLast: rest.isLast
        )
        guard rest.isLast else { return [add] }
        RecoveryBranch.backlogArrivesBeforeConnAck.mark()
        self.claims[key.number]?.arrivals[key.oldOwner]?.onBacklog(of: node)
        return [add] + self.finishIfDone(key.number, now: now)
    }
}
