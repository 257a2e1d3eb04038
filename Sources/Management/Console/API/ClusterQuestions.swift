import Cluster
import Dunlin
import DunlinControl
import NIOCore

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

/// Sends control requests to this node and its peers through one interface.
struct ClusterQuestions: Sendable {
    let node: ClusterNode
    let answers: ControlAnswers
    private var reportsOldPeers: Bool = false

    init(_ node: ClusterNode) {
        self.node = node
        self.answers = node.answers
    }

    /// A copy that reports a peer as `old`, instead of as having failed, if it does not know the request.
    var reportingOldPeers: ClusterQuestions {
        var questions: ClusterQuestions = self
        questions.reportsOldPeers = true
        return questions
    }

    /// The sorted names of this node and its peers.
    func names() async -> [String] {
        let others = await self.node.cluster?.status().links.map(\.peer) ?? []
        return ([self.node.name] + others).sorted()
    }

    /// - Parameter name: the node to ask; nil for this node.
    func ask<Question: ControlQuestion>(
        _ question: Question,
        of name: String? = nil
    ) async throws(ConsoleProblem) -> Question.Answer {
        guard let name, name != self.node.name else {
            return try self.body(of: ByteBuffer(bytes: await self.answers.answer(self.line(question))), question)
        }
        let answer = await self.node.cluster?.ask(ByteBuffer(bytes: self.line(question)), of: name).first
        switch answer?.outcome {
        case .answer(let line) where self.isUnsupported(Question.self, line):
            throw ConsoleProblem(NodeNote(name: name, answer: .old))
        case .answer(let line): return try self.body(of: line, question)
        case .silent: throw ConsoleProblem(NodeNote(name: name, answer: .silent))
        case .unlinked: throw ConsoleProblem(NodeNote(name: name, answer: .unlinked))
        case nil: throw ConsoleProblem(.notFound, "There is no node '\(name)' in the cluster.")
        }
    }

    /// Asks one node, or all nodes concurrently. `names` must list either one node or all of them.
    ///
    /// - Returns: as for `askAll`.
    func askEach<Question: ControlQuestion>(
        _ question: Question,
        _ names: [String]
    ) async throws(ConsoleProblem) -> (answers: [(node: String, body: Question.Answer)], missing: [NodeNote]) {
        guard names.count == 1 else { return try await self.askAll(question) }
        return ([(names[0], try await self.ask(question, of: names[0]))], [])
    }

    /// Asks all nodes.
    ///
    /// - Returns: the responses sorted by node name, and the nodes that gave none.
    func askAll<Question: ControlQuestion>(
        _ question: Question
    ) async throws(ConsoleProblem) -> (answers: [(node: String, body: Question.Answer)], missing: [NodeNote]) {
        async let others = self.askOthers(question)
        let own = try await self.ask(question)
        let (answers, missing) = await others
        return ((answers + [(node: self.node.name, body: own)]).sorted { $0.node < $1.node }, missing)
    }

    /// Asks all nodes except this one.
    func askOthers<Question: ControlQuestion>(
        _ question: Question
    ) async -> (answers: [(node: String, body: Question.Answer)], missing: [NodeNote]) {
        var answers: [(node: String, body: Question.Answer)] = []
        var missing: [NodeNote] = []
        for peer in await self.node.cluster?.ask(ByteBuffer(bytes: self.line(question))) ?? [] {
            switch peer.outcome {
            case .answer(let line):
                if let answer = try? self.body(of: line, question) {
                    answers.append((peer.name, answer))
                } else {
                    let isOld: Bool = self.isUnsupported(Question.self, line)
                    missing.append(NodeNote(name: peer.name, answer: isOld ? .old : .failed))
                }
            case .silent: missing.append(NodeNote(name: peer.name, answer: .silent))
            case .unlinked: missing.append(NodeNote(name: peer.name, answer: .unlinked))
            }
        }
        return (answers, missing)
    }

    private func isUnsupported(_ question: (some ControlQuestion).Type, _ line: ByteBuffer) -> Bool {
        guard self.reportsOldPeers else { return false }
        typealias Failure = ControlMessage.Answer<[String: String]>
        let failure: Failure? = try? JSONDecoder().decode(Failure.self, from: Data(line.readableBytesView))
        return question.isUnsupported(error: failure?.error)
    }

    private func line<Question: ControlQuestion>(_ question: Question) -> [UInt8] {
        // Requests consist of strings and numbers, which can always be encoded.
        (try? ControlMessage.encode(ControlMessage.Question(command: Question.command, body: question))) ?? []
    }

    private func body<Question: ControlQuestion>(
        of line: ByteBuffer,
        _: Question
    ) throws(ConsoleProblem) -> Question.Answer {
        let answer = try? JSONDecoder().decode(
            ControlMessage.Answer<Question.Answer>.self,
            from: Data(line.readableBytesView)
        )
        if let body = answer?.body { return body }
        throw ConsoleProblem(.notPossible, answer?.error ?? "The node's response could not be parsed.")
    }
}
