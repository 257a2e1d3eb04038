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
    func askPeers<Question: ControlQuestion>(
        _ question: Question,
        within timeout: TimeAmount? = nil
    ) async throws -> (answers: [(node: String, body: Question.Answer)], missing: [BridgeListQuestion.MissingNode]) {
        var answers: [(node: String, body: Question.Answer)] = []
        var missing: [BridgeListQuestion.MissingNode] = []
        for peer in await self.cluster?.ask(try Self.request(question), within: timeout) ?? [] {
            let response: ControlMessage.Answer<Question.Answer>? = Self.response(peer.outcome)
            if let body: Question.Answer = response?.body {
                answers.append((peer.name, body))
                continue
            }
            let reason: String =
                switch peer.outcome {
                case .silent: "silent"
                case .unlinked: "unlinked"
                case .answer: Question.isUnsupported(error: response?.error) ? "old" : "failed"
                }
            missing.append(BridgeListQuestion.MissingNode(name: peer.name, answer: reason))
        }
        return (answers, missing)
    }

    /// - Throws: the peer's error, or that it did not respond.
    package func ask<Question: ControlQuestion>(
        _ question: Question,
        ofPeer node: String,
        within timeout: TimeAmount = .seconds(8)
    ) async throws -> Question.Answer {
        let outcome: PeerAnswer.Outcome? = await self.cluster?.askPatiently(
            try Self.request(question),
            of: node,
            within: timeout
        )
        let response: ControlMessage.Answer<Question.Answer>? = outcome.flatMap { Self.response($0) }
        guard let body: Question.Answer = response?.body else {
            throw ControlFailure(response?.error ?? "\(node.logged) did not respond; try again")
        }
        return body
    }

    private static func request<Question: ControlQuestion>(_ question: Question) throws -> ByteBuffer {
        ByteBuffer(bytes: try ControlMessage.encode(ControlMessage.Question(command: Question.command, body: question)))
    }

    /// Nil if there is no response or it is unreadable.
    private static func response<Body: Codable>(_ outcome: PeerAnswer.Outcome) -> ControlMessage.Answer<Body>? {
        guard case .answer(let line) = outcome else { return nil }
        return try? JSONDecoder().decode(ControlMessage.Answer<Body>.self, from: Data(line.readableBytesView))
    }
}

extension BridgeListQuestion.MissingNode {
    var explanation: String {
        self.answer == "old" ? "\(self.name.escaped) runs an older release" : "\(self.name.escaped) did not respond"
    }
}
