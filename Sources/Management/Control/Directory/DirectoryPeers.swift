import Cluster
import Gossip
import NIOCore

/// The result of a request to a peer.
enum DirectoryResponse: Sendable {
    case response(DirectorySyncRequest.Response)
    /// There is no link, the request timed out, or the peer returned an error.
    case failed
}

/// The other nodes, as directory replication needs them.
protocol DirectoryPeers: Sendable {
    func members() async -> DirectoryMembers
    func send(_ request: DirectorySyncRequest, of peer: String) async -> DirectoryResponse
}

/// Reaches peers over the cluster's links, which must be authenticated.
struct LinkedDirectoryPeers: DirectoryPeers {
    let cluster: ClusterService
    let gossip: GossipNode

    func members() async -> DirectoryMembers {
        var members: DirectoryMembers = DirectoryMembers(remembered: Set(await self.gossip.missingStoredMembers()))
        for member in await self.gossip.members() where !member.isLocal && member.tags["role"] == "dunlin" {
            if member.state == .left {
                members.left.insert(member.name)
            } else if member.isReachable, member.tags[ClusterService.linkTag] != nil {
                members.reachable.insert(member.name)
            } else {
                members.unreachable.insert(member.name)
            }
        }
        return members
    }

    func send(_ request: DirectorySyncRequest, of peer: String) async -> DirectoryResponse {
        let result = await self.cluster.sendWithFullTimeout(request, to: peer, within: Self.timeout(request))
        return result.body.map(DirectoryResponse.response) ?? .failed
    }

    /// A response with records may need a long time on a slow network.
    private static func timeout(_ request: DirectorySyncRequest) -> TimeAmount {
        switch request {
        case .page: .seconds(30)
        case .changes, .confirm: .seconds(3)
        case .summary: .seconds(1)
        }
    }
}
