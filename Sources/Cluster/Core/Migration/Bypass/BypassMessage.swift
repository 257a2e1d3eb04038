/// The control messages of `BypassCore`.
package struct BypassMessage: Hashable, Sendable {
    package enum Step: UInt8, Hashable, Sendable {
        /// Asks the receiver to stop bypassing the sender, and to respond with `complete` or `incomplete`.
        case query = 0
        /// Earlier messages have named all of the sender's sessions. The number is that of the latest query.
        case complete = 1
        /// The sender has yet to list its sessions, and will then send `complete`.
        case incomplete = 2
        /// To a witness: the sender wants to bypass `node`.
        case request = 3
        /// The witness tells the unresponsive node that `node` is bypassing it.
        case notice = 4
        /// The witness confirms that it has queued the notice to `node`. The number is that of the request.
        case grant = 5
    }

    package var step: Step
    package var number: UInt64
    /// The node that the step refers to. It is empty in a query and its responses.
    package var node: String

    package init(_ step: Step, _ number: UInt64, node: String = "") {
        self.step = step
        self.number = number
        self.node = node
    }
}
