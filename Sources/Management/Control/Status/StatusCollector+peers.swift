import Cluster
package import NIOCore
import Support

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

/// Control requests to the other nodes.
extension StatusCollector {
    /// - Returns: the responses in the order of the nodes' names, and the nodes that gave none.
    func queryPeers<Request: ControlRequest>(
        _ request: Request,
        within timeout: TimeAmount? = nil
    ) async throws -> (responses: [(node: String, body: Request.Response)], missing: [UnavailableNode]) {
        var responses: [(node: String, body: Request.Response)] = []
        var missing: [UnavailableNode] = []
        for peer in await self.cluster?.query(try Self.request(request), within: timeout) ?? [] {
            let response: ControlMessage.Response<Request.Response>? = Self.response(peer.outcome)
            if let body: Request.Response = response?.body {
                responses.append((peer.name, body))
                continue
            }
            let reason: UnavailableNode.Reason =
                switch peer.outcome {
                case .unresponsive: .unresponsive
                case .unlinked: .unlinked
                case .response: Request.isUnsupported(error: response?.error) ? .old : .failed
                }
            missing.append(UnavailableNode(name: peer.name, reason: reason))
        }
        return (responses, missing)
    }

    /// - Throws: the peer's error, or that it did not respond.
    package func send<Request: ControlRequest>(
        _ request: Request,
        ofPeer node: String,
        within timeout: TimeAmount = .seconds(8)
    ) async throws -> Request.Response {
        let outcome: PeerResponse.Outcome? = await self.cluster?.queryWithFullTimeout(
            try Self.request(request),
            of: node,
            within: timeout
        )
        let response: ControlMessage.Response<Request.Response>? = outcome.flatMap { Self.response($0) }
        guard let body: Request.Response = response?.body else {
            throw ControlFailure(response?.error ?? "\(node.logged) did not respond; try again")
        }
        return body
    }

    private static func request<Request: ControlRequest>(_ request: Request) throws -> ByteBuffer {
        ByteBuffer(bytes: try ControlMessage.encode(ControlMessage.Request(command: Request.command, body: request)))
    }

    /// Nil if there is no response or it is unreadable.
    private static func response<Body: Codable>(_ outcome: PeerResponse.Outcome) -> ControlMessage.Response<Body>? {
        guard case .response(let line) = outcome else { return nil }
        return try? JSONDecoder().decode(ControlMessage.Response<Body>.self, from: Data(line.readableBytesView))
    }
}
