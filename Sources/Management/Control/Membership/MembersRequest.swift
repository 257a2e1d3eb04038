import DunlinClusterCore
package import Gossip
import Support

/// Requests the cluster's members as one node sees them. `node members --json` prints the response, which
/// docs/reference/admin-commands.md describes.
package struct MembersRequest: ControlRequest {
    package static let command = "members"

    package init() {}

    package struct Response: Codable, Equatable, Sendable {
        /// The node that was asked.
        package var node: String
        package var healthScore: Int
        /// First the node that was asked, then the others by name.
        package var members: [Entry]

        package enum CodingKeys: String, CodingKey {
            case node
            case healthScore = "health_score"
            case members
        }
    }

    package struct Entry: Codable, Equatable, Sendable {
        package var name: String
        package var address: String
        package var state: String
        package var incarnation: UInt32
        /// nil for the node itself, and until the first measurement.
        package var roundTripMilliseconds: Double?
        package var tags: [String: String]
        /// The node that has taken the place of this absent member.
        package var replacedBy: String?
        /// True if no running node has this member's persistent sessions; otherwise nil.
        package var sessionsMissing: Bool?

        package enum CodingKeys: String, CodingKey {
            case name, address, state, incarnation
            case roundTripMilliseconds = "round_trip_ms"
            case tags
            case replacedBy = "replaced_by"
            case sessionsMissing = "sessions_missing"
        }
    }
}

extension MembersRequest.Response {
    package init(node: String, healthScore: Int, members: [Member]) {
        self.node = node
        self.healthScore = healthScore
        self.members = members.map(MembersRequest.Entry.init)
    }

    /// Adds the recorded members that gossip no longer lists. A replaced member is added only if data is kept for it.
    package mutating func add(_ absent: AbsentMembers) {
        for absence in absent.all {
            if !self.members.contains(where: { $0.name == absence.name }),
                absence.replacedBy == nil || absent.durable.contains(absence.name)
            {
                let state = absence.hasLeft ? "left" : "dead"
                self.members.append(
                    MembersRequest.Entry(
                        name: absence.name,
                        address: absence.address,
                        state: state,
                        incarnation: 0,
                        tags: ["role": "dunlin"]
                    )
                )
            }
            guard let index = self.members.firstIndex(where: { $0.name == absence.name }) else { continue }
            self.members[index].replacedBy = absence.replacedBy
            if absence.sessions == .missing { self.members[index].sessionsMissing = true }
        }
        self.members = self.members.prefix(1) + self.members.dropFirst().sorted { $0.name < $1.name }
    }

    /// The table for a terminal. Every cell is escaped, because it may come from another node.
    package var table: String {
        let heading = ["name", "address", "state", "incarnation", "round trip", "tags"]
        let rows = self.members.map { member in
            // The other tags of a node are ports and internal identifiers.
            let shown: [String: String] = member.tags.filter {
                member.tags["role"] != "dunlin" || ["version", "zone", "draining"].contains($0.key)
            }
            let tags = shown.sorted { $0.key < $1.key }.map { "\($0.key)=\($0.value)" }
            return [
                member.name, member.address, member.state, "\(member.incarnation)",
                member.roundTripMilliseconds.map { "\($0) ms" } ?? "-", tags.joined(separator: ","),
            ].map(\.escaped)
        }
        let health = self.healthScore == 0 ? "healthy" : "0 is healthy"
        let notes = self.members.compactMap { member in
            member.sessionsMissing == true
                ? "The persistent sessions of \(member.name.escaped) are on no running node.\n"
                : member.replacedBy.map { "\(member.name.escaped) was replaced by \($0.escaped).\n" }
        }
        return TextTable.render([heading] + rows) + (notes.isEmpty ? "" : "\n" + notes.joined())
            + "\nReported by \(self.node.escaped), whose health score is \(self.healthScore) (\(health)).\n"
    }
}

extension MembersRequest.Entry {
    init(_ member: Member) {
        self.name = member.name
        self.address = HostPortText.of(member.address, member.port)
        self.state = "\(member.state)"
        self.incarnation = member.incarnation
        self.roundTripMilliseconds = member.roundTripMicroseconds.map { Double($0) / 1_000 }
        self.tags = member.tags
    }
}
