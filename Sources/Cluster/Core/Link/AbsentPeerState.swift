/// The state of a peer that has failed or left, and of the messages that this node holds for it.
///
/// A value without I/O or clock.
package struct AbsentPeerState: Hashable, Sendable {
    /// Which other nodes have the messages of the backlog.
    package enum Phase: Hashable, Sendable {
        /// No other node has the messages.
        case collecting
        /// The peer's promoted replica has the messages, but may still fail.
        case inherited
        /// The peer's sessions were adopted and have the messages. The backlog remains only to preserve the message
        /// order in case the peer returns.
        case redundant
        /// The messages were sent to the sessions' new nodes, without a promoted replica taking the peer's place.
        case redirected
    }

    /// What happens to the messages of the backlog when the backlog is discarded.
    package enum Disposal: Hashable, Sendable {
        /// A promoted replica or the outbox delivers all the messages.
        case storedElsewhere
        /// Only the messages for share groups still need a receiver.
        case delivered
        /// The messages for share groups go to other members, and the rest must be counted as lost.
        case lost
    }

    package private(set) var phase: Phase = .collecting
    /// The process has ended or left, as opposed to being unreachable.
    package private(set) var isDead: Bool = false

    package init() {}

    /// Whether a failover has taken over the backlog.
    package var isAdopted: Bool { self.phase == .inherited || self.phase == .redundant }

    /// Whether the sessions' new nodes have received the backlog.
    package var isDelivered: Bool { self.phase == .redundant || self.phase == .redirected }

    package mutating func onProvenDead() { self.isDead = true }

    package mutating func onInherited() { self.phase = self.isDelivered ? .redundant : .inherited }

    /// The promoted replica has ended or was replaced, so messages are collected for the peer again.
    package mutating func onReclaimed() { self.phase = self.isDelivered ? .redirected : .collecting }

    package mutating func onAdopted() { self.phase = .redundant }

    package mutating func onRedirected() { self.phase = self.isAdopted ? .redundant : .redirected }

    /// - Parameter isReplaced: a promoted replica of the peer is running or has completed its failover.
    package func disposal(isReplaced: Bool, isInOutbox: Bool) -> Disposal {
        if isInOutbox || self.phase == .inherited && isReplaced { return .storedElsewhere }
        return self.isDelivered ? .delivered : .lost
    }

    /// - Parameter isCollecting: the broker adds new messages to this backlog.
    package func violatedInvariant(isCollecting: Bool, hasBacklog: Bool) -> String? {
        if isCollecting, !hasBacklog {
            return "messages for an absent peer are collected without a backlog to hold them"
        }
        if isCollecting, self.phase == .inherited {
            return "messages bypass the promoted replica that has inherited the backlog"
        }
        return nil
    }
}
