package import Gossip

/// The cluster membership as this node sees it, and the gossip counters.
package struct GossipSection: StatusSection {
    /// The number of members by state, including the node itself.
    package var members: [String: Int]
    package var healthScore: Int
    package var counters: [String: UInt64]

    package enum CodingKeys: String, CodingKey {
        case members
        case healthScore = "health_score"
        case counters
    }

    package var text: String {
        let count = { (name: String) in self.counters[name] ?? 0 }
        // The states are listed in the order in which a member passes through them.
        let members = MemberState.allCases.compactMap { state in
            self.members["\(state)"].flatMap { $0 > 0 ? "\($0) \(state)" : nil }
        }
        let bytes = (in: StatusText.bytes(count("bytes_received")), out: StatusText.bytes(count("bytes_sent")))
        let dropped = Counters.json(GossipStatistics().dropped).keys
        return StatusText.section(
            "gossip",
            [
                ("members", members.joined(separator: ", ")),
                ("health score", self.healthScore == 0 ? "0 (healthy)" : "\(self.healthScore) (0 is healthy)"),
                (
                    "packets",
                    "\(count("packets_received")) in (\(bytes.in)), \(count("packets_sent")) out (\(bytes.out))"
                ),
                ("probes", "\(count("probes")), failed \(count("probes_failed"))"),
                ("exchanges", "\(count("exchanges")), failed \(count("exchanges_failed"))"),
                ("streams", "\(count("streams_accepted")) accepted"),
                ("false alarms", "\(count("refutations")) about this node"),
                ("stalls", "\(count("starvations"))"),
                ("dropped", StatusText.counters(self.counters.filter { dropped.contains($0.key) })),
            ]
        )
    }
}

extension GossipSection {
    package init(members: [Member], statistics: GossipStatistics) {
        self.members = Dictionary(MemberState.allCases.map { ("\($0)", 0) }) { first, _ in first }
        for member in members { self.members["\(member.state)", default: 0] += 1 }
        self.healthScore = statistics.healthScore
        self.counters = Counters.json(statistics.activity).merging(Counters.json(statistics.dropped)) { first, _ in
            first
        }
    }

    /// The gossip statistics as topics below `$SYS/broker`.
    package static func systemTopicValues(
        members: [Member],
        statistics: GossipStatistics
    ) -> [(name: String, value: Int)] {
        let states = MemberState.allCases.map { state in
            (name: "gossip/members/\(state)", value: members.count { $0.state == state })
        }
        let counters = (statistics.activity + statistics.dropped).map { (name: "gossip/\($0.name)", value: $0.count) }
        return states + [("gossip/health-score", statistics.healthScore)] + counters
    }
}
