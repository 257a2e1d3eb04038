package import Cluster
package import Gossip
import NIOCore

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

/// Finds the Dunlin nodes that are missing from the cluster and have neither left gracefully nor been forgotten.
package enum DeadMembers {
    private typealias Response = ControlMessage.Answer<MembersQuestion.Answer>

    /// Consults all reachable nodes, because gossip does not tell a node about members that died before it started.
    ///
    /// - Returns: The names in alphabetical order.
    package static func find(ring: GossipNode, cluster: ClusterService) async throws -> [String] {
        let request: [UInt8] = try ControlMessage.encode(
            ControlMessage.Question(command: MembersQuestion.command, body: MembersQuestion())
        )
        let peers: [PeerAnswer] = await cluster.ask(ByteBuffer(bytes: request))
        let stored: [String] = await ring.missingStoredMembers()
        let members: [Member] = await ring.members()
        var entries: [MembersQuestion.Entry] = members.map { MembersQuestion.Entry($0) }
        for peer in peers {
            guard case .answer(let buffer) = peer.outcome else { continue }
            // A peer that returns no member list adds nothing to the lists of the other nodes.
            let response: Response? = try? JSONDecoder().decode(Response.self, from: Data(buffer.readableBytesView))
            entries += response?.body?.members ?? []
        }
        var dead: Set<String> = Set(stored)
        for entry in entries where entry.state == "dead" && entry.tags["role"] == "dunlin" { dead.insert(entry.name) }
        for entry in entries where entry.state == "left" { dead.remove(entry.name) }
        for member in members where member.isReachable { dead.remove(member.name) }
        return dead.sorted()
    }
}
