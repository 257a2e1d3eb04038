import Cluster
import Dunlin
import DunlinControl
import NIOCore
import Support

/// Sends control requests to this node and its peers through one interface.
struct ClusterRequests: Sendable {
    let node: ClusterNode
    let router: ControlRouter

    init(_ node: ClusterNode) {
        self.node = node
        self.router = node.router
    }

    /// The sorted names of this node and its peers. Promoted replicas are left out, because they serve no requests.
    func names() async -> [String] {
        let others = await self.node.cluster?.status().links.map(\.peer) ?? []
        return ([self.node.name] + others.filter { !$0.isPromotedReplicaName }).sorted()
    }

    /// - Parameter name: the node to ask; nil for this node.
    func send<Request: ControlRequest>(
        _ request: Request,
        of name: String? = nil
    ) async throws(ConsoleProblem) -> Request.Response {
        guard let name, name != self.node.name else {
            let line = ByteBuffer(bytes: await self.router.respond(request.encodedLine()))
            return try Self.body(of: PeerResult<Request>(PeerResponse(name: self.node.name, outcome: .response(line))))
        }
        guard let result = await self.node.cluster?.send(request, to: name).first else {
            throw ConsoleProblem(.notFound, "There is no node '\(name)' in the cluster.")
        }
        if let reason = result.failure, reason != .failed {
            throw ConsoleProblem(UnavailableNode(name: name, reason: reason))
        }
        return try Self.body(of: result)
    }

    /// Asks one node, or all nodes concurrently. `names` must list either one node or all of them.
    ///
    /// - Returns: the responses sorted by node name, and the nodes that gave none.
    func sendToEach<Request: ControlRequest>(
        _ request: Request,
        _ names: [String]
    ) async throws(ConsoleProblem) -> (responses: [(node: String, body: Request.Response)], missing: [UnavailableNode])
    {
        guard names.count == 1 else { return try await self.sendToAll(request) }
        return ([(names[0], try await self.send(request, of: names[0]))], [])
    }

    /// Asks all nodes.
    ///
    /// - Returns: the responses sorted by node name, and the nodes that gave none.
    func sendToAll<Request: ControlRequest>(
        _ request: Request
    ) async throws(ConsoleProblem) -> (responses: [(node: String, body: Request.Response)], missing: [UnavailableNode])
    {
        async let others = self.sendToOthers(request)
        let own = try await self.send(request)
        let (responses, missing) = await others
        return ((responses + [(node: self.node.name, body: own)]).sorted { $0.node < $1.node }, missing)
    }

    /// Asks all nodes except this one.
    func sendToOthers<Request: ControlRequest>(
        _ request: Request
    ) async -> (responses: [(node: String, body: Request.Response)], missing: [UnavailableNode]) {
        PeerResult<Request>.split(await self.node.cluster?.send(request) ?? [])
    }

    private static func body<Request: ControlRequest>(
        of result: PeerResult<Request>
    ) throws(ConsoleProblem) -> Request.Response {
        if let body = result.body { return body }
        throw ConsoleProblem(.notPossible, result.error ?? "The node's response could not be parsed.")
    }
}
