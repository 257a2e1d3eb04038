/// Lists the members that store sessions. The list determines for which absent members the outbox keeps messages.
package struct MemberRoster: Hashable, Sendable {
    /// Whether a member may have sessions. Of two reports about one process, the state that is declared later in this
    /// enum wins.
    package enum State: UInt8, Sendable {
        /// The member had no persistent subscriptions when this node last saw it.
        case idle
        /// The member may have persistent sessions.
        case active
        /// Other nodes have the member's sessions, or the operator has abandoned them.
        case released
    }

    package struct Entry: Hashable, Sendable {
        package var node: NodeID
        package var state: State

        package init(_ node: NodeID, _ state: State) {
            self.node = node
            self.state = state
        }
    }

    private static let inactiveMax: Int = 256

    private var entries: [String: Entry] = [:]

    package init() {}

    package subscript(name: String) -> Entry? { self.entries[name] }

    package var all: [Entry] { self.entries.values.sorted { $0.node < $1.node } }

    package mutating func onLinked(_ node: NodeID) {
        self.entries[node.name] = Entry(node, .active)
    }

    package mutating func onUnlinked(_ name: String, hasPersistentRoutes: Bool) {
        if !hasPersistentRoutes, self.entries[name]?.state == .active { self.entries[name]?.state = .idle }
    }

    package mutating func onLeft(_ node: NodeID) {
        if self.entries[node.name]?.state == .idle { self.learn(Entry(node, .released)) }
    }

    /// Applies a report about a member that is not linked.
    package mutating func learn(_ news: Entry) {
        if let known: Entry = self.entries[news.node.name],
            (known.node.epoch, known.state.rawValue) >= (news.node.epoch, news.state.rawValue)
        {
            return
        }
        self.entries[news.node.name] = news
        let inactive: [NodeID] = self.entries.values.filter { $0.state != .active }.map(\.node)
        for node in inactive.sorted(by: { $0.epoch > $1.epoch }).dropFirst(Self.inactiveMax) {
            self.entries[node.name] = nil
        }
    }

    // MARK: Storage

    /// A line for each member: state, boot epoch and name.
    package var text: String {
        self.all.map { "\($0.state.rawValue) \($0.node.epoch) \($0.node.name)" }.joined(separator: "\n")
    }

    /// Parses the stored form that `text` returns, and skips malformed lines.
    package init(text: String) {
        for line in text.split(separator: "\n") {
            let fields: [Substring] = line.split(separator: " ", maxSplits: 2)
            guard fields.count == 3, fields[2].utf8.count <= UInt8.max, let epoch = UInt64(fields[1]),
                let state: State = UInt8(fields[0]).flatMap(State.init)
            else { continue }
            self.learn(Entry(NodeID(name: String(fields[2]), epoch: epoch), state))
        }
    }
}
