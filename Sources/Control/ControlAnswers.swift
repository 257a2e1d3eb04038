import Support

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

/// Answers a node's control commands. Complete when the control socket opens.
package struct ControlAnswers: Sendable {
    private typealias Responder = @Sendable (_ line: Data) async throws -> [UInt8]

    private var responders: [String: Responder] = [:]
    /// Named to clients that ask for something this release does not know.
    private let release: String

    package init(release: String) {
        self.release = release
    }

    /// Adds the answer to a question. An error that it throws is shown to the client, so it must not contain secrets.
    package mutating func add<Question: ControlQuestion>(
        _ question: Question.Type = Question.self,
        _ answer: @escaping @Sendable (Question) async throws -> Question.Answer
    ) {
        self.responders[Question.command] = { line in
            let question: ControlMessage.Question<Question>
            do {
                question = try JSONDecoder().decode(ControlMessage.Question<Question>.self, from: line)
            } catch {
                throw ControlFailure("invalid fields in the '\(Question.command)' request")
            }
            return try ControlMessage.encode(ControlMessage.Answer(body: try await answer(question.body)))
        }
    }

    /// - Parameter bytesMax: what is longer is not sent.
    /// - Returns: the line to send back, in any case.
    package func answer(_ line: [UInt8], bytesMax: Int = ControlMessage.answerBytesMax) async -> [UInt8] {
        do {
            let answer = try await self.respond(Data(line))
            guard answer.count <= bytesMax else { throw ControlFailure("the response exceeds \(bytesMax) bytes") }
            return answer
        } catch {
            let failure = ControlMessage.Answer<[String: String]>(error: plainDescription(of: error))
            // Encoding two texts cannot fail. An empty answer would look like a closed socket.
            return (try? ControlMessage.encode(failure)) ?? []
        }
    }

    private func respond(_ line: Data) async throws -> [UInt8] {
        guard let head = try? JSONDecoder().decode(ControlMessage.Head.self, from: line) else {
            throw ControlFailure("the request must be one line of JSON with 'version' and 'command' fields")
        }
        guard head.version == ControlMessage.version else {
            throw ControlFailure(
                """
                the node (\(self.release)) uses control protocol version \(ControlMessage.version), but the request \
                uses version \(head.version); use the same binary as the node
                """
            )
        }
        guard let responder = self.responders[head.command] else {
            let name = String(head.command.prefix(64)).escaped
            throw ControlFailure("the node (\(self.release)) does not support the command '\(name)'")
        }
        return try await responder(line)
    }
}
