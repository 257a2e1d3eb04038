import Dunlin
import DunlinControl
import LocalBroker
import NIOHTTP1

/// Translates a route and its parameters into control requests, and returns the JSON that commands print with `--json`.
struct ConsoleAPI: Sendable {
    struct FoundClient: Encodable {
        /// Nil if no responding node has the client or its session.
        var client: NodeItem<ClientsRequest.Item>?
        var details: ClientRequest.Details?
        var nodes: [UnavailableNode]
    }

    struct Receivers: Encodable {
        var items: [NodeItem<ReceiversRequest.Item>]
        var denied: [NodeItem<ReceiversRequest.Item>]
        var nodes: [UnavailableNode]
    }

    let requests: ClusterRequests

    init(_ node: ClusterNode) {
        self.requests = ClusterRequests(node)
    }

    /// Serves the read-only routes.
    func respond(
        _ route: APIRoute,
        _ parameters: RouteParameters,
        _ request: ConsoleRequest
    ) async throws(ConsoleProblem) -> ConsoleResponse {
        switch route {
        case .nodes:
            let (items, missing) = try await self.requests.sendToAll(StatusRequest())
            return ConsoleResponse(json: ItemPage(items: items.map(\.body), nodes: missing))
        case .status:
            return ConsoleResponse(json: try await self.requests.send(StatusRequest(), of: parameters["node"]))
        case .settings:
            return ConsoleResponse(json: try await self.requests.send(SettingsRequest(), of: parameters["node"]))
        case .members: return ConsoleResponse(json: try await self.requests.send(MembersRequest()))
        case .check: return ConsoleResponse(json: try await self.requests.send(CheckRequest()))
        case .bridges: return ConsoleResponse(json: try await self.requests.send(BridgeListRequest()))
        case .deadLetters: return try await self.deadLetters(.list, parameters)
        case .stations: return ConsoleResponse(json: try await self.requests.send(StationsRequest()))
        case .alerts: return ConsoleResponse(json: try await self.requests.send(AlertsRequest()))
        case .drain: return ConsoleResponse(json: try await self.drainAssessment(parameters["node"]))
        case .clients: return ConsoleResponse(json: try await self.clients(parameters))
        case .client: return ConsoleResponse(json: try await self.client(parameters))
        case .queue: return try await self.queue(parameters, purges: false)
        case .access: return ConsoleResponse(json: try await self.access(parameters))
        case .subscriptions: return ConsoleResponse(json: try await self.receivers(parameters))
        case .subscriptionList: return ConsoleResponse(json: try await self.subscriptionList(parameters))
        case .protection: return ConsoleResponse(json: try await ClusterProtection(using: self.requests))
        case .groups: return ConsoleResponse(json: try await GroupList(using: self.requests))
        case .history: return ConsoleResponse(json: try await self.history(parameters))
        case .topics: return ConsoleResponse(json: try await self.topics(parameters))
        case .retained: return ConsoleResponse(json: try await self.retained(parameters))
        case .message: return try await self.message(parameters)
        case .events, .log, .trace: return try await self.live(route, parameters, request)
        case .users: return try await self.listDirectory(.users, parameters)
        case .roles: return try await self.listDirectory(.roles, parameters)
        case .bans: return try await self.listDirectory(.bans, parameters)
        case .user, .role, .ban: throw ConsoleProblem(.wrongMethod, "Use POST, DELETE.")
        case .session: throw ConsoleProblem(.notFound, "Login session not found.")
        case .openAPI: return ConsoleResponse(type: "application/json", OpenAPI.document)
        }
    }

    // MARK: Clients

    private func clients(
        _ parameters: RouteParameters
    ) async throws(ConsoleProblem) -> ItemPage<NodeItem<ClientsRequest.Item>> {
        var pages = ClientPages()
        pages.search = parameters["search"]
        pages.user = try parameters.pattern("user")
        pages.address = try parameters.pattern("address")
        pages.anyField = try parameters.pattern("any")
        pages.failover = try parameters.choice("failover")
        pages.state = try parameters.choice("state")
        pages.limit = try parameters.number("limit", in: ClientPages.limits) ?? ClientPages.limitDefault
        pages.after = try parameters.value("after", "the 'next' value from the previous page") { PageCursor($0) }
        let names = try await self.names(parameters["node"])
        guard let sort = try parameters.choice("sort", ClientsRequest.Sort.self) else {
            return try await pages.page(of: names) { request, name throws(ConsoleProblem) in
                try await self.requests.send(request, of: name)
            }
        }
        let request: ClientsRequest = pages.request(limit: pages.limit, sort: sort)
        let (responses, missing) = try await self.requests.sendToEach(request, names)
        let items = responses.flatMap { response in response.body.items.map { NodeItem(node: response.node, body: $0) }
        }
        let sorted = items.sorted { ($1.body.amount(sort), $0.body.id) < ($0.body.amount(sort), $1.body.id) }
        return ItemPage(items: Array(sorted.prefix(pages.limit)), nodes: missing)
    }

    /// The names of all nodes, or only `wanted` if it is given.
    func names(_ wanted: String?) async throws(ConsoleProblem) -> [String] {
        let names = await self.requests.names()
        guard let wanted else { return names }
        guard names.contains(wanted) else {
            throw ConsoleProblem(.notFound, "There is no node '\(wanted)' in the cluster.")
        }
        return [wanted]
    }

    /// Finds the node to which the client is connected, or else a node that has its session.
    private func client(_ parameters: RouteParameters) async throws(ConsoleProblem) -> FoundClient {
        let id = try parameters.required("id", "the client identifier")
        let (responses, missing) = try await self.requests.sendToAll(ClientRequest(id: id))
        let known = responses.filter { $0.body.client != nil }
        let found = known.first { $0.body.client?.state == .connected } ?? known.first
        guard found != nil || !missing.isEmpty else {
            throw ConsoleProblem(.notFound, "Client '\(id)' was not found on any node.")
        }
        return FoundClient(
            client: found.flatMap { found in found.body.client.map { NodeItem(node: found.node, body: $0) } },
            details: found?.body.details,
            nodes: missing
        )
    }

    private func access(_ parameters: RouteParameters) async throws(ConsoleProblem) -> [String: String] {
        let id = try parameters.required("id", "the client identifier")
        let (topic, filter) = (parameters["publish"], parameters["subscribe"])
        guard (topic == nil) != (filter == nil) else {
            throw ConsoleProblem(
                .badParameter,
                "Specify either 'publish' with a topic or 'subscribe' with a topic filter."
            )
        }
        let request = AccessRequest(id: id, publish: topic, subscribe: filter)
        let (responses, _) = try await self.requests.sendToAll(request)
        guard let access = responses.compactMap(\.body.access).first else {
            throw ConsoleProblem(
                .notFound,
                "Client '\(id)' is not connected. Permissions can be checked only for connected clients."
            )
        }
        return ["access": access]
    }

    private func receivers(_ parameters: RouteParameters) async throws(ConsoleProblem) -> Receivers {
        let request =
            if let filter = parameters["filter"] {
                ReceiversRequest(filter: filter)
            } else {
                ReceiversRequest(topic: try parameters.required("topic", "a topic name, or use 'filter' instead"))
            }
        let (responses, missing) = try await self.requests.sendToAll(request)
        return Receivers(
            items: responses.flatMap { response in response.body.items.map { NodeItem(node: response.node, body: $0) }
            },
            denied: responses.flatMap { response in
                response.body.denied.map { NodeItem(node: response.node, body: $0) }
            },
            nodes: missing
        )
    }

    // MARK: Events, logs and traces

    private func live(
        _ route: APIRoute,
        _ parameters: RouteParameters,
        _ request: ConsoleRequest
    ) async throws(ConsoleProblem) -> ConsoleResponse {
        let limit = try parameters.number("limit", in: 1...EventsRequest.limitMax) ?? 100
        switch route {
        case .events:
            let client = parameters["client"]
            return try await self.live(parameters, request) {
                EventsRequest(client: client, limit: limit, after: $0)
            }
        case .log:
            let search = parameters["search"]
            return try await self.live(parameters, request) { LogRequest(search: search, limit: limit, after: $0) }
        default:
            let id = try parameters.required("id", "the client identifier")
            // All nodes are traced, because the client may reconnect to any of them.
            return try await self.live(parameters, request) { TraceRequest(id: id, after: $0) }
        }
    }

    private func live<Request: ControlRequest>(
        _ parameters: RouteParameters,
        _ httpRequest: ConsoleRequest,
        _ request: @escaping @Sendable (UInt64?) -> Request
    ) async throws(ConsoleProblem) -> ConsoleResponse where Request.Response: LiveEventPage {
        let reader = LiveReader(names: try await self.names(parameters["node"]), request: request) {
            request,
            name throws(ConsoleProblem) in try await self.requests.send(request, of: name)
        }
        let last = httpRequest.headers.first(name: "Last-Event-ID").flatMap { LiveCursor($0) }
        let after = try parameters.value("after", "the 'next' value from the previous page") { LiveCursor($0) }
        let cursor = last ?? after ?? LiveCursor()
        guard httpRequest.wantsStream else {
            let part = try await reader.part(after: cursor)
            return ConsoleResponse(json: ItemPage(items: part.items, next: part.cursor.text, nodes: part.missing))
        }
        var response = ConsoleResponse(type: "text/event-stream", "")
        // nginx would otherwise hold events back until its buffer is full.
        response.headers = [("X-Accel-Buffering", "no")]
        response.stream = reader.stream(after: cursor) {
            if let name = parameters["node"] { return [name] }
            return await self.requests.names()
        }
        return response
    }
}
