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
        let question: HistoryQuestion = HistoryQuestion(range, ageSeconds: now - Double(end))
        var (answers, missing) = try await self.questions.reportingOldPeers.askEach(question, names)
        if parameters["node"] == nil {
            // A dead member's share is missing, even once there is no link to it.
            for member in await self.questions.node.ring?.members() ?? []
            where member.state == .dead && member.tags["role"] == "dunlin" && !names.contains(member.name) {
                missing.append(NodeNote(name: member.name, answer: .unlinked))
            }
        }
        var recorded: [String: [[Double]]] = self.questions.node.peerHistories.points(
            range,
            ageSeconds: now - Double(end)
        )
        for index in answers.indices {
            answers[index].body.complete(with: recorded.removeValue(forKey: answers[index].node) ?? [])
        }
        if parameters["node"] != nil { recorded = [:] }
        let absent: [HistoryQuestion.Answer] = recorded.values.map { HistoryQuestion.Answer(points: $0, totals: [:]) }
        let nodeCount: Int = answers.count + Set(missing.map(\.name)).union(recorded.keys).count
        return ClusterHistory(
            range,
            end: end,
            answers: answers.map { $0.body } + absent,
            missing: missing,
            nodeCount: nodeCount
        )
    }

    func subscriptionList(
        _ parameters: RouteParameters
    ) async throws(ConsoleProblem) -> ItemPage<NodeItem<SubscriptionsQuestion.Item>> {
        let search: String? = try parameters.pattern("search")
        let pages: NodePages = NodePages(
            limit: try parameters.number("limit", in: SubscriptionsQuestion.limits) ?? 100,
            after: try parameters.value("after", "the 'next' value from the previous page") { PageCursor($0) }
        )
        let names: [String] = try await self.names(parameters["node"])
        return try await pages.page(of: names) { name, limit, after throws(ConsoleProblem) in
            let question: SubscriptionsQuestion = SubscriptionsQuestion(search: search, limit: limit, after: after)
            let answer: SubscriptionsQuestion.Answer = try await self.questions.reportingOldPeers.ask(
                question,
                of: name
            )
            return ItemPage(items: answer.items, next: answer.next)
        }
    }
}

extension RouteParameters {
    /// Reads a search text. Its length is limited because the cost of matching grows with it.
    func pattern(_ name: String) throws(ConsoleProblem) -> String? {
        let bytesMax: Int = ClientsQuestion.searchBytesMax
        return try self.value(name, "at most \(bytesMax) bytes long") { $0.utf8.count <= bytesMax ? $0 : nil }
    }
}
