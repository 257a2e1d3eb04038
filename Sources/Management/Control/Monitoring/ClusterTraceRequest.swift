import LocalBroker

/// A `TraceRequest` to all nodes, so that a trace finds its client wherever it connects.
package struct ClusterTraceRequest: ControlRequest {
    package static let command: String = "cluster-trace"

    package struct Response: Codable, Sendable {
        /// Sorted by time.
        package var items: [TraceRequest.Item] = []
        package var next: [String: UInt64]
        package var missed: UInt64 = 0
        /// An explanation for each node that could not be traced.
        package var warnings: [String] = []
        /// Whether the client is connected to any node. It is set only in the response to the first request.
        package var isConnected: Bool?
    }

    var id: String
    /// `next` of the previous response; nil to begin a trace.
    var after: [String: UInt64]?

    package init(id: String, after: [String: UInt64]? = nil) {
        self.id = id
        self.after = after
    }

    package func respond(on status: StatusCollector) async throws -> Response {
        var own = TraceRequest(id: self.id)
        own.afterByNode = self.after
        let (peers, missing) = await status.queryPeers(own)
        var response = Response(next: self.after ?? [:], warnings: missing.map(\.explanation))
        for (node, part) in peers + [(status.identity.name, try await own.respond(on: status))] {
            response.next[node] = part.next
            response.missed &+= part.missed
            response.items += part.items.map { item in
                var item: TraceRequest.Item = item
                item.node = node
                return item
            }
        }
        // The packets of one node stay in their order.
        response.items = response.items.enumerated().sorted {
            ($0.element.time, $0.offset) < ($1.element.time, $1.offset)
        }
        .map(\.element)
        guard self.after == nil else { return response }
        let others: [(node: String, body: ClientRequest.Response)] = await status.queryPeers(
            ClientRequest(id: self.id)
        ).responses
        let isHere: Bool = await status.broker.details(of: self.id)?.client.connected != nil
        response.isConnected = isHere || others.contains { $0.body.client?.state == .connected }
        return response
    }
}
