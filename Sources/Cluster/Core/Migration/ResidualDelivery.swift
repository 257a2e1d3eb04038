package import NIOCore

/// Decides when the source of a migration stops waiting for the destination to confirm a backlog, and moves the backlog
/// to the outbox.
package struct ResidualDelivery: Sendable {
    package enum Destination: Hashable, Sendable {
        case linked
        case unlinked
        /// The destination's process has ended, or its sessions have failed over.
        case lost
    }

    private static let responseTimeout: TimeAmount = .seconds(30)

    /// Nil once the destination has refused the backlog.
    private var deadline: NIODeadline?

    package init(sentAt now: NIODeadline) {
        self.deadline = now + Self.responseTimeout
    }

    /// The destination will not store the backlog.
    package mutating func onRefused() {
        self.deadline = nil
    }

    /// Whether to stop waiting for the destination's confirmation. Call it regularly once the session has left.
    package mutating func hasFailed(_ destination: Destination, now: NIODeadline) -> Bool {
        guard let deadline: NIODeadline = self.deadline, destination != .lost else { return true }
        if destination == .unlinked { self.deadline = now + Self.responseTimeout }
        return destination == .linked && deadline <= now
    }
}
