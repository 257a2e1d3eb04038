import NIOHTTP1
import Support

/// The routes below `/api/v1`. `OpenAPI` describes them in full, and a test compares the two.
enum APIRoute: String, CaseIterable, Sendable {
    case nodes, status, settings, members, check, drain, bridges, stations, alerts
    case clients, client, queue, access, subscriptions, groups, protection
    case subscriptionList = "subscription-list"
    case deadLetters = "dead-letters"
    case history
    case topics, retained, message
    case events, log, trace
    case users, user, roles, role, bans, ban
    case session
    case openAPI = "openapi.json"

    /// The HTTP methods of the API. HEAD counts as GET.
    enum Method: String, CaseIterable, Sendable {
        case get, post, delete

        init?(_ method: HTTPMethod) {
            switch method {
            case .GET, .HEAD: self = .get
            case .POST: self = .post
            case .DELETE: self = .delete
            default: return nil
            }
        }
    }

    static let prefix = "/api/v1/"

    init?(path: String) {
        guard path.hasPrefix(Self.prefix) else { return nil }
        self.init(rawValue: String(path.dropFirst(Self.prefix.count)))
    }

    /// The permission that a method requires; nil if this route does not support the method.
    func permission(_ method: Method) -> ConsolePermission? {
        switch (self, method) {
        case (.retained, .get), (.message, .get), (.trace, .get): .operate
        case (.client, .delete), (.message, .delete), (.members, .delete), (.drain, .post): .operate
        case (.message, .post), (.deadLetters, .post), (.deadLetters, .delete): .operate
        case (.queue, .get), (.queue, .delete), (.alerts, .delete): .operate
        case (.user, _), (.role, _), (.ban, _): method == .get ? nil : .operate
        // Anybody may log in, and out.
        case (.session, _): .metrics
        case (_, .get): .view
        default: nil
        }
    }

    /// The scope that permits the request as an alternative to its permission; nil if there is none.
    func scope(_ method: Method) -> ConsoleScope? {
        switch (self, method) {
        case (.message, .post): .publish
        case (.client, .delete): .disconnect
        case (.ban, _), (.bans, _): .bans
        case (.user, _), (.users, _), (.role, _), (.roles, _): .users
        default: nil
        }
    }

    var methods: [Method] { Method.allCases.filter { self.permission($0) != nil } }

    func parameters(_ method: Method) -> Set<String> {
        switch self {
        case .nodes, .check, .bridges, .stations, .groups, .protection, .session, .openAPI: []
        case .deadLetters: method == .get ? ["bridge", "limit"] : ["bridge"]
        case .alerts: method == .get ? [] : ["kind", "node", "subject"]
        case .members: method == .get ? [] : ["name"]
        case .status, .settings, .drain: ["node"]
        case .clients: ["search", "user", "address", "any", "failover", "state", "sort", "node", "limit", "after"]
        case .client: method == .get ? ["id"] : ["id", "keep-out", "session"]
        case .queue: Set(["id", "topic", "older-than", "after"] + (method == .get ? ["limit"] : []))
        case .access: ["id", "publish", "subscribe"]
        case .subscriptions: ["topic", "filter"]
        case .subscriptionList: ["search", "node", "limit", "after"]
        case .history: ["range", "node"]
        case .topics: ["under", "limit", "after"]
        case .retained: ["filter", "all", "control-characters", "limit", "after"]
        case .message: method == .post ? [] : ["topic"]
        case .events: ["client", "node", "limit", "after"]
        case .log: ["search", "node", "limit", "after"]
        case .trace: ["id", "after"]
        case .users, .roles, .bans: ["limit", "after"]
        case .user, .role: ["name"]
        case .ban: ["kind", "value"]
        }
    }
}

/// A request's query parameters by name. An unknown parameter is an error, because it is usually a typo.
struct RouteParameters: Sendable {
    private var values: [String: String] = [:]

    init(_ request: ConsoleRequest, of route: APIRoute, _ method: APIRoute.Method = .get) throws(ConsoleProblem) {
        let known = route.parameters(method)
        for (name, value) in request.query {
            guard known.contains(name) else {
                let names = known.sorted().joined(separator: ", ")
                throw ConsoleProblem(
                    .badParameter,
                    "Unknown parameter '\(name)'. Valid parameters: \(names.isEmpty ? "none" : names)."
                )
            }
            guard self.values.updateValue(value, forKey: name) == nil else {
                throw ConsoleProblem(.badParameter, "'\(name)' was specified more than once.")
            }
        }
    }

    /// The parameters as text for the log.
    var logged: String {
        self.values.sorted { $0.key < $1.key }.map { "\($0.key)=\($0.value.logged)" }.joined(separator: " ")
    }

    /// A parameter's value; nil if it is missing or empty.
    subscript(_ name: String) -> String? { self.values[name].flatMap { $0.isEmpty ? nil : $0 } }

    /// A parameter's value, even if it is empty; nil if it is missing.
    func exactly(_ name: String) -> String? { self.values[name] }

    /// - Parameter what: describes the parameter in the error that reports it missing.
    func required(_ name: String, _ what: String) throws(ConsoleProblem) -> String {
        guard let text = self[name] else {
            throw ConsoleProblem(.badParameter, "'\(name)' is missing: specify \(what).")
        }
        return text
    }

    func value<Value>(_ name: String, _ what: String, _ read: (String) -> Value?) throws(ConsoleProblem) -> Value? {
        guard let text = self[name] else { return nil }
        guard let value = read(text) else { throw ConsoleProblem(.badParameter, "'\(name)' must be \(what).") }
        return value
    }

    func number(_ name: String, in range: ClosedRange<Int>) throws(ConsoleProblem) -> Int? {
        try self.value(name, "an integer from \(range.lowerBound) to \(range.upperBound)") { text in
            Int(text).flatMap { range.contains($0) ? $0 : nil }
        }
    }

    func choice<Choice: CaseIterable & RawRepresentable<String>>(
        _ name: String,
        _: Choice.Type = Choice.self
    ) throws(ConsoleProblem) -> Choice? {
        try self.value(name, Choice.allCases.map(\.rawValue).joined(separator: " or ")) { Choice(rawValue: $0) }
    }
}
