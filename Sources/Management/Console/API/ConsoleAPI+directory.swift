import DunlinControl
import LocalBroker
import NIOHTTP1
import Support

/// Users, roles and bans.
extension ConsoleAPI {
    func listDirectory(
        _ kind: DirectoryListRequest.Kind,
        _ parameters: RouteParameters
    ) async throws(ConsoleProblem) -> ConsoleResponse {
        let limit: Int = try parameters.number("limit", in: 1...1000) ?? 100
        let request: DirectoryListRequest = DirectoryListRequest(
            kind: kind,
            after: parameters["after"],
            limit: limit
        )
        let response: DirectoryListRequest.Response = try await self.requests.send(request)
        if let refusal: DirectoryRefusal = response.refusal { throw ConsoleProblem(refusal) }
        switch kind {
        case .users: return ConsoleResponse(json: ItemPage(items: response.users, next: response.next))
        case .roles: return ConsoleResponse(json: ItemPage(items: response.roles, next: response.next))
        case .bans: return ConsoleResponse(json: ItemPage(items: response.bans, next: response.next))
        }
    }

    func changeDirectory(
        _ route: APIRoute,
        _ request: DirectoryRequest,
        by principal: ConsolePrincipal
    ) async throws(ConsoleProblem) -> ConsoleResponse {
        guard let author: String = principal.author else {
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
        let changeRequest: DirectoryChangeRequest = DirectoryChangeRequest(change: change, author: author)
        let result: DirectoryChangeRequest.Response = try await self.requests.send(changeRequest)
        if let refusal: DirectoryRefusal = result.refusal { throw ConsoleProblem(refusal) }
        var response: ConsoleResponse = ConsoleResponse(json: ["pending": result.pending])
        if !result.pending.isEmpty { response.status = .accepted }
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
