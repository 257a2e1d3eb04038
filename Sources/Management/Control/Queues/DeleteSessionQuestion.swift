import LocalBroker
import NIOCore
import Support

/// Deletes a client's session on every node that has it, or only counts its messages.
package struct DeleteSessionQuestion: ControlQuestion {
    package static let command: String = "delete-session"

    package struct Answer: Codable, Equatable, Sendable {
        package var sessions: Int = 0
        package var messages: Int = 0
        /// The nodes that did not respond, and may have more.
        package var nodes: [BridgeListQuestion.MissingNode] = []
    }

    package var id: String
    package var isDryRun: Bool

    package init(id: String, isDryRun: Bool) {
        self.id = id
        self.isDryRun = isDryRun
    }

    package func answer(on status: StatusCollector) async throws -> Answer {
        guard !QueueScan.isGroup(self.id) else {
            throw ControlFailure("a share group has no session; use \"\(ProgramName.current) queue purge\"")
        }
        let question = QueueSizeQuestion(queue: self.id)
        let (peers, missing) = try await status.askPeers(question, within: .seconds(3))
        let own: (node: String, body: QueueSizeQuestion.Answer) = (
            status.identity.name, await question.answer(by: status.broker)
        )
        var answer = Answer(nodes: missing)
        let deletion = DisconnectQuestion(id: self.id, endsSession: true)
        for (node, size) in peers + [own] {
            guard let count: Int = size.count else { continue }
            if !self.isDryRun {
                let result: DisconnectQuestion.Answer =
                    node == own.node
                    ? try await deletion.answer(by: status.broker) : try await status.ask(deletion, ofPeer: node)
                guard result.found else { throw ControlFailure("the session has just left \(node.logged); try again") }
            }
            answer.sessions += 1
            answer.messages += count
        }
        return answer
    }
}
