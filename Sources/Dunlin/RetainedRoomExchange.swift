import Gossip
import LocalBroker
import Synchronization

/// Limits retained messages to what the member with the least memory can hold, because every member holds them all.
///
/// Each node announces its room in a gossip tag, in MiB. A member that has failed still counts, as it will get the
/// messages when it returns.
final class RetainedRoomExchange: Sendable {
    static let tag: String = "retained-room"
    /// Above this, the default limits of the retained store apply first.
    private static let mebibytesMax: Int = 2048

    private let broker: Broker
    private let peers: Mutex<[String: Int]> = Mutex([:])

    init(_ broker: Broker) {
        self.broker = broker
    }

    private var mebibytes: Int { min(self.broker.retainedRoom >> 20, Self.mebibytesMax) }

    /// The tag with which gossip starts; nil on a large host.
    var initialValue: String? { self.mebibytes < Self.mebibytesMax ? "\(self.mebibytes)" : nil }

    func onMembership(_ event: MembershipEvent) {
        switch event {
        case .joined(let member), .updated(let member), .replaced(_, let member):
            if !member.isLocal { self.update { $0[member.name] = Self.room(of: member) } }
        default: break
        }
    }

    /// Announces a change of this node's room, and drops the members that have left or were forgotten.
    func review(_ gossip: GossipNode) async {
        let members: [Member] = await gossip.members()
        let present: Set<String> = Set(members.filter { $0.state != .left }.map(\.name))
        self.update { $0 = $0.filter { present.contains($0.key) } }
        let announced: Int = members.first(where: \.isLocal).flatMap(Self.room(of:)) ?? Self.mebibytesMax
        let current: Int = self.mebibytes
        // Small changes are not worth the traffic.
        guard abs(current - announced) > announced / 32 else { return }
        // This fails only if the tags are at their size limit. The node then limits just its own clients.
        try? await gossip.addTag(Self.tag, "\(current)")
    }

    private static func room(of member: Member) -> Int? {
        member.tags[Self.tag].flatMap { UInt16($0) }.map(Int.init)
    }

    private func update(_ change: (inout [String: Int]) -> Void) {
        self.peers.withLock { peers in
            change(&peers)
            let least: Int = peers.values.min() ?? Self.mebibytesMax
            self.broker.setPeerRetainedRoom(least < Self.mebibytesMax ? least << 20 : .max)
        }
    }
}
