import LocalBroker
import NIOCore

/// Counts a user's sessions and their queued messages on all nodes.
package struct UserSessionsRequest: ControlRequest {
    package typealias Response = DeleteSessionRequest.Response

    package static let command: String = "user-sessions"

    package var user: String

    package init(user: String) {
        self.user = user
    }

    package func respond(on status: StatusCollector) async throws -> Response {
        var request = ClientsRequest(search: nil, state: nil, limit: ClientsRequest.limitDefault, after: nil)
        request.user = self.user
        let (peers, missing) = await status.queryPeers(request, within: .seconds(3))
        let own: (node: String, body: ClientsRequest.Response) = (
            status.identity.name, try await request.respond(by: status.broker)
        )
        var response = Response(nodes: missing)
        for (node, var page) in peers + [own] {
            while true {
                // The search also finds user names that merely contain the requested name.
                for item in page.items where item.user == self.user {
                    response.sessions += 1
                    response.messages += item.queuedMessages
                }
                guard let next: String = page.next else { break }
                request.after = next
                page =
                    node == own.node
                    ? try await request.respond(by: status.broker) : try await status.send(request, ofPeer: node)
            }
        }
        return response
    }
}
