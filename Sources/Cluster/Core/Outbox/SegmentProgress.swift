import DunlinClusterTypes

/// Decides what remains to be done with a segment of the outbox. A segment is never deleted because of a timeout.
///
/// A segment's messages are sent *directly* to their member, and *redirected* to the sessions that may have left that
/// member.
package struct SegmentProgress: Hashable, Sendable {
    package enum Direct: Hashable, Sendable {
        /// Only the outbox has the messages. They are *late* unless their member has been linked since they were
        /// published.
        case queued(isLate: Bool)
        /// A link also has the messages, up to this position of its outlet.
        case sent(through: UInt64)
        case confirmed
        /// The member will not receive the messages.
        case abandoned
    }

    /// A node or promoted replica that may have sessions, but that a redirection cannot reach.
    package enum Gap: Hashable, Sendable {
        case member(String)
        /// An absent member, some of whose sessions have been recovered from an old replica.
        case recoveredMember(String)
        case promotion(NodeID)
    }

    /// The process that the messages are for. Its epoch selects the sessions, as `Redirection.failedPrimary` does.
    package private(set) var member: NodeID
    package private(set) var direct: Direct
    /// Whether the messages for share groups must be reassigned to other members of those groups.
    package private(set) var reassignsShares: Bool
    /// The gaps that existed when the messages were last routed; nil if the messages must be redirected in any case.
    private var missed: Set<Gap>?
    private var isRedirecting: Bool = false

    package init(for member: NodeID, _ direct: Direct, missed: Set<Gap>? = nil, reassignsShares: Bool = false) {
        self.member = member
        self.direct = direct
        self.missed = missed
        self.reassignsShares = reassignsShares
    }

    package var isQueued: Bool { if case .queued = self.direct { true } else { false } }

    package var awaitsMember: Bool { self.direct != .confirmed && self.direct != .abandoned }

    package var isFinished: Bool { !self.awaitsMember && self.missed == [] && !self.isRedirecting }

    /// Whether the segment should be read and routed now.
    package func isDue(isMemberLinked: Bool, gaps: Set<Gap>) -> Bool {
        self.isQueued && isMemberLinked || !self.isRedirecting && self.missed?.isSubset(of: gaps) != true
    }

    package var hasOnlyUnassignedJobs: Bool { self.reassignsShares && self.member == NodeID(name: "", epoch: 0) }

    /// Makes the segment wait until one of these gaps has closed, if there are any.
    package mutating func postpone(during gaps: Set<Gap>) {
        if !gaps.isEmpty { self.missed = gaps }
    }

    /// Adds the messages of `other` to this segment if they need the same treatment, and returns whether they were
    /// added.
    package mutating func extend(by other: SegmentProgress) -> Bool {
        var extended: SegmentProgress = self
        if case (.sent, .sent) = (self.direct, other.direct) { extended.direct = other.direct }
        guard extended == other else { return false }
        self = extended
        return true
    }

    package mutating func onSent(through position: UInt64) {
        self.direct = .sent(through: position)
        self.missed = nil
    }

    package mutating func onConfirmed(through position: UInt64) {
        if case .sent(let last) = self.direct, last <= position { self.direct = .confirmed }
    }

    /// Queues the segment again, because the link has discarded its copy of the messages or will never send it.
    package mutating func onLinkLost() {
        if self.awaitsMember { self.direct = .queued(isLate: true) }
    }

    /// Stops sending to the member, because its sessions are elsewhere. If a link has a copy of the messages, the link
    /// reassigns those for share groups.
    package mutating func abandon() {
        guard self.awaitsMember else { return }
        self.reassignsShares = self.isQueued
        self.direct = .abandoned
        self.missed = nil
    }

    /// The member is this node itself, which has taken over another node's outbox.
    package mutating func onArrivedAtMember() {
        if self.awaitsMember { self.member.epoch = Redirection.everySession }
        self.abandon()
    }

    /// - Returns: false if an earlier redirection must finish first.
    package mutating func beginRedirection(gaps: Set<Gap>) -> Bool {
        guard !self.isRedirecting else { return false }
        self.isRedirecting = true
        self.missed = gaps
        return true
    }

    package mutating func onRedirected(withShares: Bool) {
        self.isRedirecting = false
        if withShares { self.reassignsShares = false }
    }

    // MARK: Storage

    /// The stored form of the progress: the next step, followed by the member's boot epoch and name.
    package var label: String {
        "\(self.awaitsMember ? "send" : self.reassignsShares ? "reassign" : "redirect") \(self.member.epoch) \(self.member.name)"
    }

    /// Restores the progress that an earlier process has stored. If the label is malformed, the messages are offered to
    /// all persistent sessions.
    package init(label: String) {
        let fields: [Substring] = label.split(separator: " ", maxSplits: 2, omittingEmptySubsequences: false)
        guard fields.count == 3, let epoch = UInt64(fields[1]) else {
            self.init(for: NodeID(name: "", epoch: Redirection.everySession), .abandoned, reassignsShares: true)
            return
        }
        if fields[0] == "send" {
            self.init(for: NodeID(name: String(fields[2]), epoch: Redirection.unknownNode), .queued(isLate: true))
        } else {
            self.init(
                for: NodeID(name: String(fields[2]), epoch: epoch),
                .abandoned,
                reassignsShares: fields[0] != "redirect"
            )
        }
    }
}
