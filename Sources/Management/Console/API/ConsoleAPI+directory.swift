import DunlinControl
import LocalBroker
import NIOHTTP1
import Support

/// Users, roles and bans.
extension ConsoleAPI {
    func listDirectory(
        _ kind: DirectoryListQuestion.Kind,
        _ parameters: RouteParameters
    ) async throws(ConsoleProblem) -> ConsoleResponse {
        let limit: Int = try parameters.number("limit", in: 1...1000) ?? 100
        let question: DirectoryListQuestion = DirectoryListQuestion(
            kind: kind,
            after: parameters["after"],
            limit: limit
        )
        let answer: DirectoryListQuestion.Answer = try await self.questions.ask(question)
        if let refusal: DirectoryRefusal = answer.refusal { throw ConsoleProblem(refusal) }
        switch kind {
        case .users: return ConsoleResponse(json: ItemPage(items: answer.users, next: answer.next))
        case .roles: return ConsoleResponse(json: ItemPage(items: answer.roles, next: answer.next))
        case .bans: return ConsoleResponse(json: ItemPage(items: answer.bans, next: answer.next))
        }
    }

    func changeDirectory(
        _ route: Route,
        _ request: DirectoryRequest,
        by visitor: Visitor
    ) async throws(ConsoleProblem) -> ConsoleResponse {
        guard let author: String = visitor.author else {
            throw ConsoleProblem(
                .loginNeeded,
                "Log in to change users, roles and bans, or run '\(ProgramName.current) \(route.rawValue)' on any node."
            )
        }
        let change: DirectoryChange =
            switch route {
            case .user: try await request.userChange()
            case .role: try request.roleChange()
            default: try request.banChange()
            }
        let question: DirectoryChangeQuestion = DirectoryChangeQuestion(change: change, author: author)
        let answer: DirectoryChangeQuestion.Answer = try await self.questions.ask(question)
        if let refusal: DirectoryRefusal = answer.refusal { throw ConsoleProblem(refusal) }
        var response: ConsoleResponse = ConsoleResponse(json: ["pending": answer.pending])
        if !answer.pending.isEmpty { response.status = .accepted }
        return response
    }
}

extension ConsoleProblem {
    init(_ refusal: DirectoryRefusal) {
        let kind: Kind =
            switch refusal.kind {
            case .invalid: .badParameter
            case .notFound: .notFound
            case .conflict, .unavailable: .notPossible
            }
        self.init(kind, "\(refusal.message.prefix(1).uppercased())\(refusal.message.dropFirst()).")
    }
}
