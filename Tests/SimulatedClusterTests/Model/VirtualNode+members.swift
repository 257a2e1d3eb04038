import Support

@testable import LocalBroker

/// Stores the known members in the data directory, as gossip does for a `ClusterNode`.
extension VirtualNode {
    private static let memberStorageDelay: UInt64 = 100_000_000

    func noteMember(_ other: VirtualNode, hasLeft: Bool) {
        guard self.disk != nil, let process = self.process else { return }
        let member = KnownMember(name: other.name, host: "127.0.0.\(other.host + 1)", port: 7946, hasLeft: hasLeft)
        guard !process.members.contains(member) else { return }
        process.members.removeAll { $0.name == member.name }
        process.members.append(member)
        guard !process.hasUnstoredMembers else { return }
        process.hasUnstoredMembers = true
        let time = self.simulation.time
        time.plan(at: time.now + Self.memberStorageDelay, on: process.loop) { [unowned self] in self.storeMembers() }
    }

    func storeMembers() {
        guard let process = self.process, process.hasUnstoredMembers, !self.hasLeft else { return }
        process.hasUnstoredMembers = false
        process.broker.keep(members: process.members)
    }
}
