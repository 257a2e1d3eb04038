package import NIOCore

/// A straggler's marker may reach the new owner although the old owner has stopped waiting for it. The arriving session
/// then has messages from behind the marker, and lacks earlier ones.
///
/// Once the session is in use, messages can only be appended. So the old owner sends such a rest as soon as the marker has
/// come there too, without waiting for `taken`, and the new owner waits for it before it connects the client.
extension TakeoverCore {
    // MARK: The old owner

    mutating func takeEarlyRests(_ key: ClaimKey) -> [Action] {
        guard let departure = self.departures[key], departure.sendsEarlyRests else { return [] }
        let due = departure.stragglers.intersection(departure.marked)
            .subtracting(departure.unsettled).subtracting(departure.earlyRests)
        self.departures[key]?.earlyRests.formUnion(due)
        return due.sorted().map { .takeEarlyRest(key, node: $0) }
    }

    /// The broker hands out what a straggler has sent before its marker. The new owner may have the session by now.
    package func onEarlyRestTaken(_ key: ClaimKey, node: NodeID, _ image: ByteBuffer) -> [Action] {
        Self.sendRest(key, of: node, image, isMarked: true)
    }

    // MARK: The new owner

    /// Notes which rests an arriving session has to wait for: none that a dead node would have to send or cause.
    mutating func awaitEarlyRests(_ number: UInt64, _ oldOwner: String, now: NIODeadline) {
        guard var arrival = self.claims[number]?.arrivals[oldOwner], arrival.getsEarlyRests else { return }
        let awaited = arrival.stragglers.intersection(arrival.marked)
            .subtracting(arrival.restarted).subtracting(arrival.rests)
            .filter { self.isKnown($0) && self.isMember($0.name) && self.isMember(oldOwner) }
        if !awaited.isSubset(of: arrival.awaitedRests) {
            arrival.deadline = max(arrival.deadline, now + self.settings.holdTimeout)
        }
        arrival.awaitedRests = awaited
        self.claims[number]?.arrivals[oldOwner] = arrival
    }

    mutating func onEarlyRest(_ key: MoveKey, _ node: NodeID, _ rest: Rest, now: NIODeadline) -> [Action] {
        // Otherwise the old owner takes the session back, and these messages with it.
        guard let claim = self.claims[key.number], let arrival = claim.arrivals[key.oldOwner], arrival.isWhole,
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
        self.claims[key.number]?.arrivals[key.oldOwner]?.rests.insert(node)
        self.claims[key.number]?.arrivals[key.oldOwner]?.awaitedRests.remove(node)
        return [add] + self.finishIfDone(key.number, now: now)
    }
}
