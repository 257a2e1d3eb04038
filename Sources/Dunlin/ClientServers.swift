import Cluster
import DunlinControl
import Gossip
import Support

/// Where the members of a cluster serve clients.
enum ClientServers {
    /// The live Dunlin nodes that are not draining.
    static func members(_ members: [Member]) -> [Member] {
        members.filter { member in
            member.state == .alive && member.tags["role"] == "dunlin" && member.tags[ClusterService.drainingTag] == nil
        }
    }

    /// The members' addresses and ports, by listener name. Listeners that no member has are omitted.
    static func addresses(_ listeners: [String], of members: [Member]) -> [String: [String]] {
        var servers: [String: [String]] = [:]
        for listener in Set(listeners) {
            let addresses = members.compactMap { member in
                member.tags[listener].flatMap { Int($0) }.map { HostPortText.of(member.address, $0) }
            }
            if !addresses.isEmpty { servers[listener] = addresses }
        }
        return servers
    }

    /// The topics `$SYS/broker/servers/<listener>`, which list these addresses in the format of MQTT 5's Server
    /// Reference.
    static func topics(_ listeners: [String], members: [Member]) -> [(name: String, value: String)] {
        Self.addresses(listeners, of: Self.members(members)).sorted { $0.key < $1.key }.map { listener, addresses in
            ("servers/\(listener)", addresses.sorted().joined(separator: " "))
        }
    }
}
