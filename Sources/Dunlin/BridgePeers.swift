import Cluster
import DunlinBridge
import DunlinBridgeCore
import DunlinControl
import Gossip

/// Connects bridge placement to the cluster's links and membership.
struct BridgePeers: BridgeCluster {
    /// Asks a peer for its role in each bridge.
    struct Request: ControlRequest {
        static let command: String = "bridge-placement"

        struct Response: Codable, Sendable {
            var bridges: [String: PlacementReport]
        }
    }

    let cluster: ClusterService
    let gossip: GossipNode
    let feed: MemberFeed
    /// The names of the other members that this node knew before it started.
    let storedMembers: Set<String>

    func poll() async -> (responses: [PlacementPeers.Response], absences: PeerActivityTracker.AbsentPeers) {
        let results = await self.cluster.send(Request())
        // Membership is read after the request, so that a member that dies during the request counts as dead at once.
        let members: [Member] = await self.gossip.members()
        var absences: PeerActivityTracker.AbsentPeers = PeerActivityTracker.AbsentPeers(
            unreachable: Set(await self.gossip.missingStoredMembers()),
            ended: await self.cluster.endedMembers(),
            stored: self.storedMembers
        )
        var responses: [PlacementPeers.Response] = []
        for member in members where !member.isLocal {
            if member.state == .left { absences.ended.insert(member.name) }
            guard member.state != .left, member.tags[ClusterService.linkTag] != nil, let epoch = member.bootEpoch else {
                continue
            }
            if member.state != .alive { absences.unreachable.insert(member.name) }
            let reports = results.first { $0.node == member.name }.flatMap { Self.reports(in: $0.outcome) }
            // A member that still responds was declared dead by mistake.
            guard member.isReachable || reports != nil else { continue }
            responses.append(PlacementPeers.Response(node: member.name, bootEpoch: epoch, reports: reports))
        }
        return (responses, absences)
    }

    func observeMembership(_ onChange: @Sendable () -> Void) async {
        let events: AsyncStream<ClusterMemberEvent> = self.feed.events()
        onChange()
        for await _ in events { onChange() }
    }

    /// - Returns: nil if the peer gave no readable response.
    static func reports(in outcome: PeerResult<Request>.Outcome) -> [String: PlacementReport]? {
        switch outcome {
        case .response(let body): body.bridges
        case .refused, .unreadable, .unresponsive, .unlinked: nil
        }
    }
}
