/// A departure from exactly-once, in-order delivery.
struct Finding {
    enum Kind: String {
        case duplicate
        case reordering
        /// A will was delivered after, or retained instead of, a message of its client's later connection.
        case staleWill = "stale-will"
        /// The will of a client that is gone was not retained.
        case missingWill = "missing-will"
        /// The final value of a subscriber or of the retained store is older than the last retained value.
        case staleValue = "stale-value"
        case surplusRelease = "surplus-pubrel"
    }

    /// A documented limit of the delivery guarantees.
    enum Cause: String {
        /// MQTT requires this repetition of an unacknowledged QoS 1 message. It is no anomaly, and has no ceiling.
        case retransmitted
        /// The publisher sent the message again, and the node could not recognize it.
        case resent
        /// The connection or node failed before a PUBACK was certain to be processed and replicated.
        case unsettled
        /// The message was delivered at QoS 0, so there was no acknowledgement to record.
        case downgraded
        /// A share group's message was assigned again, because its member or a node failed during the delivery.
        case reassigned
        /// A retained value was sent again, because an older value had followed it or the sending node had lacked it.
        case winningValue
        /// The receipts belong to different sessions of the subscriber.
        case newSession
        /// The subscriber connected to a node that was separated from the node with its history.
        case otherSide
        /// The message was in a backlog for a node that the session left while the publisher's node was unreachable.
        case forwarded
        /// The history was not replicated, or its replica failed too.
        case historyLost
        /// The subscriber resumed an older copy of its session before the newer one had failed over.
        case failoverPending
        /// Two processes published a will, and the subscriber's session keeps no history.
        case willUnrecorded
        /// A node may have accepted an abandoned CONNECT after the client's next one.
        case acceptedLate
        /// Only wall clocks could order two events, and they were wrong.
        case clockSkew
        /// The node could not hear from any process that knew of the later connection.
        case uninformed
        /// Only QoS 0 messages of shared subscriptions overtook a will. They never wait in a subscriber's queue.
        case unqueued
        /// A node may have read the old connection's retained message after the new connection's.
        case lateWrite
    }

    /// Groups the findings of one kind that one session has within one fault's window, so that they count as one.
    struct Incident: Hashable {
        enum Occasion: Hashable {
            case fault(Int)
            /// Outside of any window, an incident is limited to one connection.
            case connection(Int)
        }

        var client: Int
        var generation: Int
        var occasion: Occasion
    }

    enum Scope: Hashable {
        case single
        case incident(Incident)
        /// A duplicate of a message that was neither in flight nor recently acknowledged. No incident covers it.
        case settled
    }

    var kind: Kind
    var cause: Cause?
    var text: String

    /// Whether the finding is tolerated without a cause, because it follows overlapping faults or the failure of a node
    /// without a disk.
    var isCounted: Bool
    var scope: Scope

    var label: String {
        "\(self.kind.rawValue) cause=\(self.cause?.rawValue ?? (self.isCounted ? "counted" : "unexplained"))"
    }
    var line: String { "\(self.label) \(self.scope == .settled ? "settled " : "")\(self.text)" }
    var isViolation: Bool { self.cause == nil && !self.isCounted }
}
