package import NIOCore

/// Decides how long to delay new messages for a member that returns from a network partition when this node no longer
/// has a backlog for it.
///
/// The member's earlier messages are in the sessions that other nodes have adopted, and reach it only when those
/// sessions are merged with its own.
package struct MergeWait: Hashable, Sendable {
    /// The wait ends after this long without activity, because a merge begins within this time of the link's start or
    /// of the previous merge.
    private static let quietTime: TimeAmount = .milliseconds(700)
    /// The longest wait, so that the merge of one deep queue does not delay other subscribers indefinitely.
    static let timeMax: TimeAmount = .seconds(10)

    private let deadline: NIODeadline
    private var lastActivity: NIODeadline

    package init(now: NIODeadline) {
        self.deadline = now + Self.timeMax
        self.lastActivity = now
    }

    /// - Parameter isBusy: the link is not in sync yet, or a session is being merged.
    package mutating func isOver(isBusy: Bool, now: NIODeadline) -> Bool {
        if isBusy { self.lastActivity = now }
        return now >= min(self.deadline, self.lastActivity + Self.quietTime)
    }
}
