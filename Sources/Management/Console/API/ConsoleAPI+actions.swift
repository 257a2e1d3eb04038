import Dunlin
import DunlinControl
import LocalBroker
import NIOHTTP1
import Protocol
import Support

/// The routes that change state. The caller logs who made the change.
extension ConsoleAPI {
    struct Disconnected: Encodable {
        /// The nodes on which the client was connected or had a session.
        var found: [String]
        var nodes: [UnavailableNode]
        /// The members, including dead ones, that have not applied the ban. Nil unless the `keep-out` parameter was
        /// given.
        var pending: [String]?
    }

    enum SessionAction: String, CaseIterable {
        case end
    }

    func perform(
        _ route: APIRoute,
        _ parameters: RouteParameters,
        _ request: ConsoleRequest,
        by principal: ConsolePrincipal
    ) async throws(ConsoleProblem) -> ConsoleResponse {
        switch route {
        case .client: return ConsoleResponse(json: try await self.disconnect(parameters))
        case .queue: return try await self.queue(parameters, purges: true)
        case .message: return ConsoleResponse(json: try await self.deleteMessage(parameters))
        case .deadLetters: return try await self.deadLetters(request.method == .DELETE ? .purge : .retry, parameters)
        case .alerts:
            let dismissal = DismissRequest(
                kind: parameters["kind"],
                node: parameters["node"],
                subject: parameters.exactly("subject")
            )
            if let problem: String = dismissal.problem { throw ConsoleProblem(.badParameter, "\(problem).") }
            return ConsoleResponse(json: try await self.requests.send(dismissal))
        case .user, .role, .ban:
            let change: DirectoryRequest = DirectoryRequest(
                parameters: parameters,
                isDeletion: request.method == .DELETE,
                body: request.body
            )
            return try await self.changeDirectory(route, change, by: principal)
        case .members:
            guard principal.name != nil else {
                throw ConsoleProblem(
                    .loginNeeded,
                    "Log in to remove a member, or run '\(ProgramName.current) forget' on any node."
                )
            }
            let name: String = try parameters.required("name", "the name of the member to remove")
            return ConsoleResponse(json: try await self.requests.send(ForgetRequest(name: name)))
        case .drain:
            guard principal.name != nil else {
                throw ConsoleProblem(
                    .loginNeeded,
                    "Log in to stop a node, or run '\(ProgramName.current) drain' on its host."
                )
            }
            return ConsoleResponse(json: try await self.requests.send(DrainRequest(), of: parameters["node"]))
        default: throw ConsoleProblem(.wrongMethod, "Use GET.")
        }
    }

    func deadLetters(
        _ action: DeadLettersRequest.Action,
        _ parameters: RouteParameters
    ) async throws(ConsoleProblem) -> ConsoleResponse {
        let request: DeadLettersRequest = DeadLettersRequest(
            bridge: try parameters.required("bridge", "the name of a bridge"),
            action: action,
            limit: try parameters.number("limit", in: DeadLettersRequest.limits) ?? DeadLettersRequest.limitDefault
        )
        return ConsoleResponse(json: try await self.requests.send(request))
    }

    func queue(_ parameters: RouteParameters, purges: Bool) async throws(ConsoleProblem) -> ConsoleResponse {
        var request = QueueRequest(
            queue: try parameters.required("id", "a client ID, $bridge/NAME or $share/GROUP"),
            purges: purges,
            topic: try parameters.value("topic", "a topic filter such as plant/#") {
                TopicFilter.isValid($0, shared: false) ? $0 : nil
            },
            olderThanSeconds: try parameters.number("older-than", in: QueueRequest.ages)
        )
        request.limit = try parameters.number("limit", in: QueueRequest.limits) ?? QueueRequest.limitDefault
        request.after = parameters["after"]
        return ConsoleResponse(json: try await self.requests.send(request))
    }

    private func disconnect(_ parameters: RouteParameters) async throws(ConsoleProblem) -> Disconnected {
        let request = DisconnectRequest(
            id: try parameters.required("id", "the client identifier"),
            temporaryBan: try parameters.number("keep-out", in: DisconnectRequest.temporaryBanSeconds),
            endsSession: try parameters.choice("session", SessionAction.self) == .end
        )
        // Ask every node in turn, even if one refuses, so that the client cannot reconnect to a node without the ban.
        var result = Disconnected(found: [], nodes: [])
        var refusal: ConsoleProblem?
        var confirmed: Set<String> = []
        for name in await self.requests.names() {
            do {
                let response: DisconnectRequest.Response = try await self.requests.send(request, of: name)
                if response.found { result.found.append(name) }
                if response.storageFailed != true { confirmed.insert(name) }
            } catch {
                refusal = refusal ?? error
                result.nodes.append(error.missing ?? UnavailableNode(name: name, reason: .failed))
            }
        }
        if request.temporaryBan != nil {
            let node: ClusterNode = self.requests.node
            result.pending = await node.otherMemberNames().union([node.name]).subtracting(confirmed).sorted()
        }
        if result.found.isEmpty, var refusal {
            refusal.pending = result.pending
            throw refusal
        }
        return result
    }

    private func deleteMessage(_ parameters: RouteParameters) async throws(ConsoleProblem) -> [String: Int] {
        let topic = try parameters.required("topic", "the topic of a retained message")
        let broker = self.requests.node.broker
        // The lookup rejects a filter with wildcards, which would delete more than one message.
        guard await broker.retainedMessage(topic) != nil else { throw Self.noMessage(topic) }
        return ["deleted": await broker.deleteRetained(matching: topic)]
    }

    // MARK: Draining

    /// Whether a node can be stopped now without harm to its clients.
    func drainAssessment(_ wanted: String?) async throws(ConsoleProblem) -> DrainAssessment {
        let name = wanted ?? self.requests.node.name
        let (responses, missing) = try await self.requests.sendToAll(StatusRequest())
        guard let node = responses.first(where: { $0.node == name }) else {
            if let note = missing.first(where: { $0.name == name }) { throw ConsoleProblem(note) }
            throw ConsoleProblem(.notFound, "There is no node '\(name)' in the cluster.")
        }
        let others = responses.filter { $0.node != name }.map(\.body)
        return DrainAssessment(of: node.body, others: others, missing: missing.map(\.name))
    }
}
