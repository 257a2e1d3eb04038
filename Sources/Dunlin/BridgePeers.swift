import Cluster
import DunlinBridge
import DunlinBridgeCore
import DunlinControl
import Gossip
import NIOCore

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

/// Connects bridge placement to the cluster's links and membership.
struct BridgePeers: BridgeCluster {
    /// Asks a peer for its role in each bridge.
    struct Request: ControlRequest {
        static let command: String = "bridge-placement"

        struct Response: Codable, Sendable {
            var bridges: [String: PlacementReport]
        }
    }

    /// A request without fields can always be encoded.
    private static let request: ByteBuffer = ByteBuffer(
        bytes: (try? ControlMessage.encode(ControlMessage.Request(command: Request.command, body: Request()))) ?? []
    )

    let cluster: ClusterService
    let gossip: GossipNode
    let feed: MemberFeed
    /// The other members from before this node started.
    let storedMembers: Set<String>

    func poll() async -> (responses: [PlacementPeers.Response], absences: PeerActivityTracker.AbsentPeers) {
        let peerResponses: [PeerResponse] = await self.cluster.query(Self.request)
        // Membership is read after the request, so that a death during it counts at once.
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
            let outcome: PeerResponse.Outcome = peerResponses.first { $0.name == member.name }?.outcome ?? .unlinked
            let reports: [String: PlacementReport]? = Self.reports(in: outcome)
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

    /// - Returns: nil if the peer did not respond.
    static func reports(in outcome: PeerResponse.Outcome) -> [String: PlacementReport]? {
        typealias ResponseMessage = ControlMessage.Response<Request.Response>
        switch outcome {
        case .unresponsive, .unlinked:
            return nil
        case .response(let line):
            // An unreadable response counts as none. Releases without bridges return an error instead of a body.
            let response: ResponseMessage? = try? JSONDecoder().decode(
                ResponseMessage.self,
                from: Data(line.readableBytesView)
            )
            return response.map { $0.body?.bridges ?? [:] }
        }
    }
}
