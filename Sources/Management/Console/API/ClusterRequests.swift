import Cluster
import Dunlin
import DunlinControl
import NIOCore

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

/// Sends control requests to this node and its peers through one interface.
struct ClusterRequests: Sendable {
    let node: ClusterNode
    let router: ControlRouter
    private var reportsOldPeers: Bool = false

    init(_ node: ClusterNode) {
        self.node = node
        self.router = node.router
    }

    /// A copy that reports a peer as `old`, instead of as having failed, if it does not know the request.
    var reportingOldPeers: ClusterRequests {
        var requests: ClusterRequests = self
        requests.reportsOldPeers = true
        return requests
    }

    /// The sorted names of this node and its peers.
    func names() async -> [String] {
        let others = await self.node.cluster?.status().links.map(\.peer) ?? []
        return ([self.node.name] + others).sorted()
    }

    /// - Parameter name: the node to ask; nil for this node.
    func send<Request: ControlRequest>(
        _ request: Request,
        of name: String? = nil
    ) async throws(ConsoleProblem) -> Request.Response {
        guard let name, name != self.node.name else {
            return try self.body(of: ByteBuffer(bytes: await self.router.respond(self.line(request))), request)
        }
        let response = await self.node.cluster?.query(ByteBuffer(bytes: self.line(request)), of: name).first
        switch response?.outcome {
        case .response(let line) where self.isUnsupported(Request.self, line):
            throw ConsoleProblem(UnavailableNode(name: name, reason: .old))
        case .response(let line): return try self.body(of: line, request)
        case .unresponsive: throw ConsoleProblem(UnavailableNode(name: name, reason: .unresponsive))
        case .unlinked: throw ConsoleProblem(UnavailableNode(name: name, reason: .unlinked))
        case nil: throw ConsoleProblem(.notFound, "There is no node '\(name)' in the cluster.")
        }
    }

    /// Asks one node, or all nodes concurrently. `names` must list either one node or all of them.
    ///
    /// - Returns: as for `sendToAll`.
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
        var responses: [(node: String, body: Request.Response)] = []
        var missing: [UnavailableNode] = []
        for peer in await self.node.cluster?.query(ByteBuffer(bytes: self.line(request))) ?? [] {
            switch peer.outcome {
            case .response(let line):
                if let response = try? self.body(of: line, request) {
                    responses.append((peer.name, response))
                } else {
                    let isOld: Bool = self.isUnsupported(Request.self, line)
                    missing.append(UnavailableNode(name: peer.name, reason: isOld ? .old : .failed))
                }
            case .unresponsive: missing.append(UnavailableNode(name: peer.name, reason: .unresponsive))
            case .unlinked: missing.append(UnavailableNode(name: peer.name, reason: .unlinked))
            }
        }
        return (responses, missing)
    }

    private func isUnsupported(_ request: (some ControlRequest).Type, _ line: ByteBuffer) -> Bool {
        guard self.reportsOldPeers else { return false }
        typealias Failure = ControlMessage.Response<[String: String]>
        let failure: Failure? = try? JSONDecoder().decode(Failure.self, from: Data(line.readableBytesView))
        return request.isUnsupported(error: failure?.error)
    }

    private func line<Request: ControlRequest>(_ request: Request) -> [UInt8] {
        // Requests consist of strings and numbers, which can always be encoded.
        (try? ControlMessage.encode(ControlMessage.Request(command: Request.command, body: request))) ?? []
    }

    private func body<Request: ControlRequest>(
        of line: ByteBuffer,
        _: Request
    ) throws(ConsoleProblem) -> Request.Response {
        let response = try? JSONDecoder().decode(
            ControlMessage.Response<Request.Response>.self,
            from: Data(line.readableBytesView)
        )
        if let body = response?.body { return body }
        throw ConsoleProblem(.notPossible, response?.error ?? "The node's response could not be parsed.")
    }
}
