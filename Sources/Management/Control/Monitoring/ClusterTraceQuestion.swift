import LocalBroker

/// A `TraceQuestion` to all nodes, so that a trace finds its client wherever it connects.
package struct ClusterTraceQuestion: ControlQuestion {
    package static let command: String = "cluster-trace"

    package struct Answer: Codable, Sendable {
        /// Sorted by time.
        package var items: [TraceQuestion.Item] = []
        package var next: [String: UInt64]
        package var missed: UInt64 = 0
        /// Why nodes are not being traced.
        package var warnings: [String] = []
        /// Only in the response to the first request.
        package var isConnected: Bool?
    }

    var id: String
    /// `next` of the previous response; nil to begin a trace.
    var after: [String: UInt64]?

    package init(id: String, after: [String: UInt64]? = nil) {
        self.id = id
        self.after = after
    }

    package func answer(on status: StatusCollector) async throws -> Answer {
        var own = TraceQuestion(id: self.id)
        own.afterByNode = self.after
        // Earlier releases have no `afterByNode`, and return all that they have kept.
        let (peers, missing) = try await status.askPeers(own)
        var answer = Answer(next: self.after ?? [:], warnings: missing.map(\.explanation))
        for (node, part) in peers + [(status.identity.name, try await own.answer(on: status))] {
            let known: UInt64 = answer.next.updateValue(part.next, forKey: node) ?? 0
            let items: ArraySlice<TraceQuestion.Item> = part.items.suffix(
                Int(clamping: part.next >= known ? part.next - known : .max)
            )
            answer.items += items.map { item in
                var item: TraceQuestion.Item = item
                item.node = node
                return item
            }
            if items.count == part.items.count { answer.missed &+= part.missed }
        }
        // The packets of one node stay in their order.
        answer.items = answer.items.enumerated().sorted { ($0.element.time, $0.offset) < ($1.element.time, $1.offset) }
            .map(\.element)
        guard self.after == nil else { return answer }
        let others: [(node: String, body: ClientQuestion.Answer)] = try await status.askPeers(
            ClientQuestion(id: self.id)
        ).answers
        let isHere: Bool = await status.broker.details(of: self.id)?.client.connected != nil
        answer.isConnected = isHere || others.contains { $0.body.client?.state == .connected }
        return answer
    }
}
