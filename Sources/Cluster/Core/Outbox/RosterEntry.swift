/// A member that stores sessions. The roster of `MemberTable` determines for which absent members the outbox keeps
/// messages.
package struct RosterEntry: Hashable, Sendable {
    package enum State: UInt8, Sendable {
        /// The member had no persistent subscriptions when this node last saw it.
        case idle
        /// The member may have persistent sessions.
        case active
        /// Other nodes have the member's sessions, or the operator has abandoned them.
        case released
    }

    package var node: NodeID
    package var state: State

    package init(_ node: NodeID, _ state: State) {
        self.node = node
        self.state = state
    }

    /// The stored form: state, boot epoch and name.
    var line: String { "\(self.state.rawValue) \(self.node.epoch) \(self.node.name)" }

    /// Parses `MemberTable.rosterText`, and skips malformed lines.
    package static func parse(_ text: String) -> [RosterEntry] {
        text.split(separator: "\n").compactMap { (line: Substring) -> RosterEntry? in
            let fields: [Substring] = line.split(separator: " ", maxSplits: 2)
            guard fields.count == 3, fields[2].utf8.count <= UInt8.max, let epoch = UInt64(fields[1]),
                let state: State = UInt8(fields[0]).flatMap(State.init)
            else { return nil }
            return RosterEntry(NodeID(name: String(fields[2]), epoch: epoch), state)
        }
    }
}
