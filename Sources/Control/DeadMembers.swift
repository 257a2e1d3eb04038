package import Cluster
package import Gossip
import NIOCore

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

/// Asks for the Dunlin nodes that are missing from the cluster, and have not left gracefully or been replaced or forgotten.
package struct DeadMembers: ControlQuestion {
    package static let command: String = "dead-members"

    /// One node's view.
    package struct Answer: Codable, Equatable, Sendable {
        var dead: [String]
        var left: [String]
        var replaced: [String]

        package init(ring: GossipNode?, cluster: ClusterService?, _ replacements: MemberReplacements) async {
            let recorded: [String: Bool] = await cluster?.absentMembers() ?? [:]
            let stopped: [String] = await ring?.stoppedMembers() ?? []
            let members: [Member] = await ring?.members() ?? []
            // Gossip drops a dead member after a week or a restart.
            let unlisted: Set<String> = Set(recorded.filter { !$0.value }.keys).union(replacements.dead).subtracting(
                members.map(\.name) + stopped
            )
            let replaced: Set<String> = replacements.replaced
            let dead: [String] =
                members.filter { $0.state == .dead && $0.tags["role"] == "dunlin" }.map(\.name) + unlisted.sorted()
            self.dead = dead.filter { !replaced.contains($0) }
            self.left = members.filter { $0.state == .left }.map(\.name)
            self.replaced = dead.filter { replaced.contains($0) }
        }
    }

    private typealias Response = ControlMessage.Answer<Answer>

    /// Consults all reachable nodes, because gossip does not tell a node about members that died before it started.
    ///
    /// - Returns: The names in alphabetical order.
    package static func find(
        ring: GossipNode,
        cluster: ClusterService,
        _ replacements: MemberReplacements
    ) async throws -> [String] {
        let request: [UInt8] = try ControlMessage.encode(ControlMessage.Question(command: Self.command, body: Self()))
        let peers: [PeerAnswer] = await cluster.ask(ByteBuffer(bytes: request))
        let stored: [String] = await ring.missingStoredMembers()
        let members: [Member] = await ring.members()
        var views: [Answer] = [await Answer(ring: ring, cluster: cluster, replacements)]
        for peer in peers {
            guard case .answer(let buffer) = peer.outcome else { continue }
            // Earlier releases return an error, which adds nothing to the views of the other nodes.
            let response: Response? = try? JSONDecoder().decode(Response.self, from: Data(buffer.readableBytesView))
            if let view: Answer = response?.body { views.append(view) }
        }
        var dead: Set<String> = Set(stored).subtracting(views.flatMap(\.replaced))
        dead.formUnion(views.flatMap(\.dead))
        dead.subtract(views.flatMap(\.left))
        dead.subtract(members.filter(\.isReachable).map(\.name))
        return dead.sorted()
    }
}
