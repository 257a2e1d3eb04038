/// Selects the sessions that accept a redirected message. It travels in the message's origin field.
package struct Redirection: Hashable, Sendable {
    /// The value of `failedPrimary` that selects the sessions that may have been on any other node.
    package static let unknownNode: UInt64 = 0
    /// The value of `failedPrimary` that selects all persistent sessions.
    package static let everySession: UInt64 = .max

    /// The boot epoch of the node that the message was queued for. Only its former sessions accept the message.
    package var failedPrimary: UInt64
    /// The boot epoch of the failed primary's next process if that process receives the backlog too; otherwise 0.
    package var restartedNode: UInt64
    /// The hash of the only client ID that accepts the message, or 0 for any.
    package var client: UInt64
    /// The message is a retransmission whose original is in the failed primary's replica. The two have different
    /// identities, so the sessions from that replica cannot recognize it by their ledgers.
    package var isReplicated: Bool = false

    package init(failedPrimary: UInt64, restartedNode: UInt64 = 0, client: UInt64 = 0) {
        self.failedPrimary = failedPrimary
        self.restartedNode = restartedNode
        self.client = client
    }
}
