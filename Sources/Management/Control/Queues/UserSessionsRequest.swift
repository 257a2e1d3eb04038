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
        var (sessions, messages): (Int, Int) = (0, 0)
        let missing: [UnavailableNode] = try await request.forEachInCluster(on: status, within: .seconds(3)) {
            _,
            item in
            // The search also finds user names that merely contain the requested name.
            if item.user == self.user { (sessions, messages) = (sessions + 1, messages + item.queuedMessages) }
        }
        var response = Response(nodes: missing)
        (response.sessions, response.messages) = (sessions, messages)
        return response
    }
}
