import Cluster
package import NIOCore
import Support

/// Control requests to the other nodes.
extension StatusCollector {
    /// - Returns: the responses in the order of the nodes' names, and the nodes that gave none.
    func queryPeers<Request: ControlRequest>(
        _ request: Request,
        within timeout: TimeAmount? = nil
    ) async -> (responses: [(node: String, body: Request.Response)], missing: [UnavailableNode]) {
        PeerResult<Request>.split(await self.cluster?.send(request, within: timeout) ?? [])
    }

    /// - Throws: the peer's error, or an error that says that the peer did not respond.
    package func send<Request: ControlRequest>(
        _ request: Request,
        ofPeer node: String,
        within timeout: TimeAmount = .seconds(8)
    ) async throws -> Request.Response {
        let result = await self.cluster?.sendWithFullTimeout(request, to: node, within: timeout)
        guard let body = result?.body else {
            throw ControlFailure(result?.error ?? "\(node.logged) did not respond; try again")
        }
        return body
    }
}
