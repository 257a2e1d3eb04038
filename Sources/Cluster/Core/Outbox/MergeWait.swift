package import NIOCore

/// Decides how long new messages wait for a member that returns from a network partition after its backlog has ended.
///
/// Its earlier messages are in the adopted sessions, and reach it only by their merge.
package struct MergeWait: Hashable, Sendable {
    /// Merges begin within this time of the link's start, or of each other.
    private static let quietTime: TimeAmount = .milliseconds(700)
    /// The merge of one deep queue must not hold up other subscribers for longer.
    private static let timeMax: TimeAmount = .seconds(10)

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
