import Dunlin
import DunlinControl
import Gossip
import LocalBroker

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

/// The history and the list of all subscriptions.
extension ConsoleAPI {
    func history(_ parameters: RouteParameters) async throws(ConsoleProblem) -> ClusterHistory {
        let range: HistoryRange = try parameters.choice("range") ?? .hour
        let names: [String] = try await self.names(parameters["node"])
        let now: Double = Date().timeIntervalSince1970
        let end: Int = Int(now) - Int(now) % range.intervalSeconds
        let request: HistoryRequest = HistoryRequest(range, ageSeconds: now - Double(end))
        var (responses, missing) = try await self.requests.sendToEach(request, names)
        if parameters["node"] == nil {
            // A dead member is reported as missing from the totals, even once there is no link to it.
            for member in await self.requests.node.gossip?.members() ?? []
            where member.state == .dead && member.tags["role"] == "dunlin" && !names.contains(member.name) {
                missing.append(UnavailableNode(name: member.name, reason: .unlinked))
            }
        }
        var recorded: [String: [[Double]]] = self.requests.node.peerHistories.points(
            range,
            ageSeconds: now - Double(end)
        )
        for index in responses.indices {
            responses[index].body.complete(with: recorded.removeValue(forKey: responses[index].node) ?? [])
        }
        if parameters["node"] != nil { recorded = [:] }
        let absent: [HistoryRequest.Response] = recorded.values.map { HistoryRequest.Response(points: $0, totals: [:]) }
        let nodeCount: Int = responses.count + Set(missing.map(\.name)).union(recorded.keys).count
        return ClusterHistory(
            range,
            end: end,
            responses: responses.map { $0.body } + absent,
            missing: missing,
            nodeCount: nodeCount
        )
    }

    func subscriptionList(
        _ parameters: RouteParameters
    ) async throws(ConsoleProblem) -> ItemPage<NodeItem<SubscriptionsRequest.Item>> {
        let search: String? = try parameters.pattern("search")
        let pages: NodePages = NodePages(
            limit: try parameters.number("limit", in: SubscriptionsRequest.limits) ?? 100,
            after: try parameters.value("after", "the 'next' value from the previous page") { PageCursor($0) }
        )
        let names: [String] = try await self.names(parameters["node"])
        return try await pages.page(of: names) { name, limit, after throws(ConsoleProblem) in
            let request: SubscriptionsRequest = SubscriptionsRequest(search: search, limit: limit, after: after)
            let response: SubscriptionsRequest.Response = try await self.requests.send(request, of: name)
            return ItemPage(items: response.items, next: response.next)
        }
    }
}

extension RouteParameters {
    /// Reads a search text. Its length is limited because the cost of matching grows with it.
    func pattern(_ name: String) throws(ConsoleProblem) -> String? {
        let bytesMax: Int = ClientsRequest.searchBytesMax
        return try self.value(name, "at most \(bytesMax) bytes long") { $0.utf8.count <= bytesMax ? $0 : nil }
    }
}
