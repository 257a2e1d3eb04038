import DunlinClusterTypes
package import NIOCore

/// A straggler's marker may reach the new owner although the old owner has stopped waiting for it. The arriving session
/// then has messages from behind the marker, and lacks earlier ones.
///
/// Once the session is in use, messages can only be appended. So the old owner sends such a rest as soon as the marker has
/// come there too, without waiting for `taken`, and the new owner waits for it before it connects the client.
extension TakeoverCore {
    // MARK: The old owner

    mutating func takeEarlyRests(_ key: ClaimKey) -> [Action] {
        let due: [NodeID] = self.departures[key]?.takeDueBacklogs() ?? []
        return due.map { .takeEarlyRest(key, node: $0) }
    }

    /// The broker hands out what a straggler has sent before its marker. The new owner may have the session by now.
    package func onEarlyRestTaken(_ key: ClaimKey, node: NodeID, _ image: ByteBuffer) -> [Action] {
        Self.sendRest(key, of: node, image, isMarked: true)
    }

    // MARK: The new owner

    /// Notes which rests an arriving session has to wait for: none that a dead node would have to send or cause.
    mutating func awaitEarlyRests(_ number: UInt64, _ oldOwner: String, now: NIODeadline) {
        guard let missing = self.claims[number]?.arrivals[oldOwner]?.missingBacklogs else { return }
        let awaited: Set<NodeID> = missing.filter {
            self.isKnown($0) && self.peers.isMember($0.name) && self.peers.isMember(oldOwner)
        }
        let deadline: NIODeadline = now + self.settings.holdTimeout
        self.claims[number]?.arrivals[oldOwner]?.awaitBacklogs(of: awaited, until: deadline)
    }

    mutating func onEarlyRest(_ key: MoveKey, _ node: NodeID, _ rest: Rest, now: NIODeadline) -> [Action] {
        // Otherwise the old owner takes the session back, and these messages with it.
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
