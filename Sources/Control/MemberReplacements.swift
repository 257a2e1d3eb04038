package import Gossip

/// Tracks which dead members have been replaced: each node that joins under a new name replaces the most recent failure.
package struct MemberReplacements: Sendable {
    private enum State: Sendable {
        case dead
        case replaced
        /// Alive, or left gracefully.
        case other
    }

    private static let membersMax: Int = 4_096

    /// In the order of their last events.
    private var members: [(name: String, state: State)] = []

    package init() {}

    var replaced: Set<String> { Set(self.members.filter { $0.state == .replaced }.map { $0.name }) }

    /// The members that have failed and are not replaced. Unlike gossip, this remembers them for longer than a week.
    var dead: [String] { self.members.filter { $0.state == .dead }.map { $0.name } }

    /// - Returns: whether the member had failed.
    package mutating func forget(_ name: String, isDryRun: Bool) -> Bool {
        defer { if !isDryRun { self.members.removeAll { $0.name == name } } }
        return self.dead.contains(name)
    }

    package mutating func onEvent(_ event: MembershipEvent) {
        switch event {
        case .joined(let member) where member.tags["role"] == "dunlin":
            if !self.members.contains(where: { $0.name == member.name }),
                let index: Int = self.members.lastIndex(where: { $0.state == .dead })
            {
                self.members[index].state = .replaced
            }
            self.set(.other, of: member)
        case .failed(let member): self.set(.dead, of: member)
        case .left(let member): self.set(.other, of: member)
        default: break
        }
    }

    private mutating func set(_ state: State, of member: Member) {
        guard member.tags["role"] == "dunlin" else { return }
        self.members.removeAll { $0.name == member.name }
        if self.members.count == Self.membersMax { self.members.removeFirst() }
        self.members.append((member.name, state))
    }
}
