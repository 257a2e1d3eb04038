/// A topic filter whose subscriber needs publishers to slow down or stop.
package struct PressuredFilter: Hashable, Sendable {
    /// Why publishers must slow down or stop. The raw values are part of the cluster link protocol.
    package enum Condition: UInt8, Sendable {
        /// The subscriber reads steadily, but its queue is filling up.
        case slow = 0
        /// The subscriber's queue is full, and new messages are to be rejected.
        case full = 1
        /// The queue of an offline member of a share group is full. The condition applies only while no member is
        /// connected.
        case fullOfflineMember = 2
        /// The node's connected members of a share group want no messages from the queues of other members.
        case busyGroup = 3
    }

    package var condition: Condition
    /// The topic filter. It has a `$share` prefix only if the condition is `busyGroup`.
    package var filter: [UInt8]

    package init(_ condition: Condition, filter: [UInt8]) {
        self.condition = condition
        self.filter = filter
    }
}
