package import Cluster
import DunlinClusterCore
package import Gossip
package import LocalBroker
package import Logging
import NIOCore
import Support

/// Executes `node forget`.
package struct ForgetRequestHandler: Sendable {
    private struct Responses: Sendable {
        var byNode: [String: ForgetLocallyRequest.Response] = [:]
        var failures: [String: UnavailableNode.Reason] = [:]
    }

    private static let peerTimeout: TimeAmount = .seconds(5)
    private static let storageTimeout: TimeAmount = .seconds(2)

    private let node: String
    private let broker: Broker
    private let gossip: GossipNode
    private let cluster: ClusterService?
    private let logger: Logger

    package init(node: String, broker: Broker, gossip: GossipNode, cluster: ClusterService?, logger: Logger) {
        self.node = node
        self.broker = broker
        self.gossip = gossip
        self.cluster = cluster
        self.logger = logger
    }

    /// Removes the member from all reachable nodes.
    ///
    /// - Throws: `ControlFailure` if the member is this node, is alive or is unknown. Nothing has changed in that case.
    package func respond(_ request: ForgetRequest) async throws -> ForgetRequest.Response {
        let name: String = request.name
        try await self.requireDeparted(name)
        var responses: Responses = await self.sendToAll(ForgetLocallyRequest(name: name, isDryRun: false))
        var confirmed: [String] = []
        for (node, response) in responses.byNode {
            if response.isLive { responses.failures[node] = .failed } else { confirmed.append(node) }
        }
        // The member may have returned since the dry run.
        guard !confirmed.isEmpty else { throw Self.liveMemberFailure(name, seenBy: self.node) }
        var unconfirmed: [UnavailableNode] = []
        for (node, reason) in responses.failures where node != name {
            unconfirmed.append(UnavailableNode(name: node, reason: reason))
        }
        unconfirmed.sort(by: { $0.name < $1.name })
        return ForgetRequest.Response(node: self.node, member: name, confirmed: confirmed.sorted(), nodes: unconfirmed)
    }

    package func respond(_ request: BacklogRequest) async throws -> BacklogRequest.Response {
        let responses: Responses = await self.sendToAll(ForgetLocallyRequest(name: request.name, isDryRun: true))
        return BacklogRequest.Response(messages: responses.byNode.values.compactMap(\.backlog).reduce(0, &+))
    }

    /// Removes the member from this node, unless it is alive or the request is a dry run.
    package func respondLocally(_ request: ForgetLocallyRequest) async -> ForgetLocallyRequest.Response {
        let name: String = request.name
        let presence: MemberPresence
        if request.isDryRun {
            presence = await self.gossip.presence(of: name)
        } else {
            presence = await self.gossip.removeDeparted(name)
        }
        guard presence != .live else { return ForgetLocallyRequest.Response(isKnown: true, isLive: true) }
        let holdsData: Bool = await self.holdsData(of: name)
        let isKnown: Bool = presence == .departed || holdsData
        let backlog: Int? = await self.cluster?.status().outbox.first { $0.member == name }?.messages
        if !request.isDryRun {
            await self.cluster?.forget(member: name)
            // If storage is failing, the only consequence is that a restarted node probes the member for an hour.
            try? await self.broker.whenStored(within: Self.storageTimeout).get()
            if isKnown { self.logger.notice("member removed by an operator", metadata: ["member": "\(name.logged)"]) }
        }
        return ForgetLocallyRequest.Response(isKnown: isKnown, isLive: false, backlog: backlog)
    }

    /// Whether this node has a stored record, a replica or an outbox for a member. These can outlast its entry in the
    /// member list.
    private func holdsData(of name: String) async -> Bool {
        if await self.cluster?.absences().contains(where: { $0.name == name }) == true { return true }
        if await self.cluster?.absentDurableMembers().contains(name) == true { return true }
        let status: ClusterStatus? = await self.cluster?.status()
        if status?.outbox.contains(where: { $0.member == name }) == true { return true }
        guard let replicas: ReplicaStatus = status?.replicas else { return false }
        if replicas.replicas.contains(where: { $0.primary == name }) { return true }
        return replicas.promotedReplicas.contains(where: { $0.primary == name })
    }

    /// Throws unless the member is known and has departed. All nodes are consulted, because another node may still
    /// reach the member or be the only one that remembers it.
    private func requireDeparted(_ name: String) async throws {
        guard name != self.node else {
            throw ControlFailure(
                """
                \(name.logged) cannot forget itself; stop it with "\(ProgramName.current) drain", then run this \
                command on another node
                """
            )
        }
        let unknown: ControlFailure = ControlFailure(
            """
            no responding node knows a member named '\(name.logged)'; run "\(ProgramName.current) members" to list the \
            names
            """
        )
        guard name.utf8.count <= GossipNode.memberNameBytesMax else { throw unknown }
        let responses: Responses = await self.sendToAll(ForgetLocallyRequest(name: name, isDryRun: true))
        if let witness: String = responses.byNode.filter({ $0.value.isLive }).keys.min() {
            throw Self.liveMemberFailure(name, seenBy: witness)
        }
        guard responses.byNode.values.contains(where: { $0.isKnown }) else { throw unknown }
    }

    private static func liveMemberFailure(_ name: String, seenBy witness: String) -> ControlFailure {
        ControlFailure(
            """
            \(name.logged) is still a live member according to \(witness.logged); stop it with "\(ProgramName.current) \
            drain", or wait until "\(ProgramName.current) members" shows it as dead
            """
        )
    }

    private func sendToAll(_ request: ForgetLocallyRequest) async -> Responses {
        async let local: ForgetLocallyRequest.Response = self.respondLocally(request)
        let peers = await self.cluster?.send(request, within: Self.peerTimeout) ?? []
        var responses: Responses = Responses()
        responses.byNode[self.node] = await local
        for peer in peers {
            if let body = peer.body { responses.byNode[peer.node] = body }
            responses.failures[peer.node] = peer.failure
        }
        // A member is not a link peer if either node runs with `--link-port off`.
        let members: [Member] = await self.gossip.members()
        for member in members where member.isReachable && member.tags["role"] == "dunlin" {
            guard responses.byNode[member.name] == nil, responses.failures[member.name] == nil else { continue }
            responses.failures[member.name] = .unlinked
        }
        return responses
    }
}
