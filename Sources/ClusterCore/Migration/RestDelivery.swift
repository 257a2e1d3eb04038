package import NIOCore

/// Decides when the source of a migration redirects a backlog that the destination has not confirmed, and when it may
/// delete its copy afterwards. No timeout deletes anything.
package struct RestDelivery: Sendable {
    package enum Destination: Hashable, Sendable {
        case linked
        case unlinked
        /// Its process has ended, or its sessions have failed over.
        case lost
    }

    package enum Step: Hashable, Sendable {
        case wait
        case redirect
        case delete
    }

    /// The state of the source's links.
    package struct Links: Sendable {
        /// The counters of each peer's `LinkSender`.
        package var positions: [NodeID: (taken: UInt64, finished: UInt64)] = [:]
        /// This node has the subscriptions of all peers.
        package var isInSync: Bool = true
        /// Some messages for unreachable nodes are only in this node's memory.
        package var hasBacklog: Bool = false
        package var mayRedirect: Bool = true

        package init() {}
    }

    private enum Phase: Sendable {
        case sent(deadline: NIODeadline)
        case refused
        /// The messages reach the links' senders before the next check.
        case redirected(wasInSync: Bool)
        case draining(targets: [NodeID: UInt64])
    }

    private static let answerTimeout: TimeAmount = .seconds(30)

    private var phase: Phase

    package init(sentAt now: NIODeadline) {
        self.phase = .sent(deadline: now + Self.answerTimeout)
    }

    /// The destination will not store the backlog.
    package mutating func onRefused() {
        if case .sent = self.phase { self.phase = .refused }
    }

    /// Call it regularly once the session has left.
    package mutating func onCheck(_ destination: Destination, _ links: Links, now: NIODeadline) -> Step {
        switch self.phase {
        case .sent where destination == .unlinked:
            self.phase = .sent(deadline: now + Self.answerTimeout)
            return .wait
        case .sent(let deadline):
            return destination == .lost || deadline <= now ? self.redirect(links) : .wait
        case .refused:
            return self.redirect(links)
        case .redirected(let wasInSync):
            // The session's routes may have been missing.
            guard wasInSync else { return links.isInSync ? self.redirect(links) : .wait }
            return self.drain(to: links.positions.mapValues { $0.taken }, links)
        case .draining(let targets):
            // A promoted replica inherits the messages for its primary.
            let hasSamePeers: Bool = Set(targets.keys) == Set(links.positions.keys)
            return self.drain(to: hasSamePeers ? targets : links.positions.mapValues { $0.taken }, links)
        }
    }

    private mutating func redirect(_ links: Links) -> Step {
        guard links.mayRedirect else { return .wait }
        self.phase = .redirected(wasInSync: links.isInSync)
        return .redirect
    }

    private mutating func drain(to targets: [NodeID: UInt64], _ links: Links) -> Step {
        guard !links.hasBacklog else {
            // The backlog may contain the messages, and be redirected to positions beyond the current targets.
            self.phase = .redirected(wasInSync: true)
            return .wait
        }
        self.phase = .draining(targets: targets)
        for (peer, position) in links.positions where position.finished < min(position.taken, targets[peer] ?? 0) {
            return .wait
        }
        return .delete
    }
}
