import NIOCore

/// Routes that are kept for a migrated session whose destination has stopped or failed.
///
/// The session may live on at any node, so nobody will fetch the backlogs of the peers that missed its migration. This node
/// requests their markers itself, and redirects the messages that precede them.
struct OrphanedRoutes: Sendable {
    /// A peer gets this long to learn the session's current routes before its marker is requested.
    static let interval: TimeAmount = .milliseconds(1_500)

    /// The migrations, by the number under which their markers are requested.
    var migrations: [UInt64: ClaimKey] = [:]
    var linkedAtLastCheck: Set<String> = []
    var nextCheck: NIODeadline?
}

extension TakeoverCore {
    mutating func orphanRoutes(of key: ClaimKey, now: NIODeadline) {
        guard let leftover = self.leftovers[key], !leftover.isOrphaned else { return }
        self.uncountLeftover(of: leftover.clientID)
        self.leftovers[key]?.isOrphaned = true
        let number: UInt64 = self.nextNumber()
        self.orphans.migrations[number] = key
        self.orphans.nextCheck = self.orphans.nextCheck ?? now + OrphanedRoutes.interval
    }

    /// Requests are repeated, because a peer ignores them until it has this node's subscription table.
    mutating func onOrphanTime(_ now: NIODeadline) -> [Action] {
        guard let due = self.orphans.nextCheck, due <= now else { return [] }
        let ready: Set<String> = self.orphans.linkedAtLastCheck.intersection(self.linked)
        var actions: [Action] = []
        var remaining: [UInt64: ClaimKey] = [:]
        for (number, key) in self.orphans.migrations.sorted(by: { $0.key < $1.key }) {
            guard let routes = self.leftovers[key] else { continue }
            remaining[number] = key
            for node in routes.nodes.subtracting(routes.marked).sorted()
            where self.isKnown(node) && ready.contains(node.name) {
                actions.append(.send(.cut(claim: number, oldOwner: self.name, tableSequence: 0), to: node.name))
            }
        }
        self.orphans = OrphanedRoutes(migrations: remaining)
        if !remaining.isEmpty {
            self.orphans.linkedAtLastCheck = self.linked
            self.orphans.nextCheck = now + OrphanedRoutes.interval
        }
        return actions
    }

    /// The broker has redirected a peer's backlog.
    package mutating func onRestRedirected(_ key: ClaimKey, node: NodeID) -> [Action] {
        self.leftovers[key]?.nodes.remove(node)
        return self.leftovers[key]?.nodes.isEmpty == true ? [self.endLeftover(key)] : []
    }
}
