import LocalBroker
import NIOCore
import Support

/// Deletes a client's session on every node that has it, or only counts its messages.
package struct DeleteSessionRequest: ControlRequest {
    package static let command: String = "delete-session"

    package struct Response: Codable, Equatable, Sendable {
        package var sessions: Int = 0
        package var messages: Int = 0
        /// The nodes that did not respond, and may hold further sessions or messages.
        package var nodes: [UnavailableNode] = []
    }

    package var id: String
    package var isDryRun: Bool

    package init(id: String, isDryRun: Bool) {
        self.id = id
        self.isDryRun = isDryRun
    }

    package func respond(on status: StatusCollector) async throws -> Response {
        guard !QueueScan.isGroup(self.id) else {
            throw ControlFailure("a share group has no session; use \"\(ProgramName.current) queue purge\"")
        }
        let request = QueueSizeRequest(queue: self.id)
        let (peers, missing) = await status.queryPeers(request, within: .seconds(3))
        let own: (node: String, body: QueueSizeRequest.Response) = (
            status.identity.name, await request.respond(by: status.broker)
        )
        var response = Response(nodes: missing)
        let deletion = DisconnectRequest(id: self.id, endsSession: true)
        for (node, size) in peers + [own] {
            guard let count: Int = size.count else { continue }
            if !self.isDryRun {
                let result: DisconnectRequest.Response =
                    node == own.node
                    ? try await deletion.respond(by: status.broker) : try await status.send(deletion, ofPeer: node)
                guard result.found else { throw ControlFailure("the session has just left \(node.logged); try again") }
            }
            response.sessions += 1
            response.messages += count
        }
        return response
    }
}
