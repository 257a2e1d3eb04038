import LocalBroker
import NIOCore

/// Counts a user's sessions and their queued messages on all nodes.
package struct UserSessionsQuestion: ControlQuestion {
    package typealias Answer = DeleteSessionQuestion.Answer

    package static let command: String = "user-sessions"

    package var user: String

    package init(user: String) {
        self.user = user
    }

    package func answer(on status: StatusCollector) async throws -> Answer {
        var question = ClientsQuestion(search: nil, state: nil, limit: ClientsQuestion.limitDefault, after: nil)
        question.user = self.user
        let (peers, missing) = try await status.askPeers(question, within: .seconds(3))
        let own: (node: String, body: ClientsQuestion.Answer) = (
            status.identity.name, try await question.answer(by: status.broker)
        )
        var answer = Answer(nodes: missing)
        for (node, var page) in peers + [own] {
            while true {
                // The search also finds names that merely contain this one.
                for item in page.items where item.user == self.user {
                    answer.sessions += 1
                    answer.messages += item.queuedMessages
                }
                guard let next: String = page.next else { break }
                question.after = next
                page =
                    node == own.node
                    ? try await question.answer(by: status.broker) : try await status.ask(question, ofPeer: node)
            }
        }
        return answer
    }
}
