import DunlinControl

/// The response of the `groups` route: the share groups of all nodes.
struct GroupList: Encodable, Sendable {
    let groups: [GroupsRequest.Item]
    let truncated: Bool
    /// The nodes that did not respond.
    let nodes: [UnavailableNode]

    init(using requests: ClusterRequests) async throws(ConsoleProblem) {
        let (responses, missing) = try await requests.sendToAll(GroupsRequest())
        let sum = GroupsRequest.Response(summing: responses.map(\.body))
        self.groups = sum.groups
        self.truncated = sum.truncated
        self.nodes = missing
    }
}
