import Foundation
import NIOHTTP1
import Testing

@testable import DunlinConsole

@Suite("Routes of the console")
struct RouteTests {
    @Test("the OpenAPI document lists exactly the routes, parameters and permissions that the console implements")
    func document() throws {
        let json = try JSONSerialization.jsonObject(with: Data(OpenAPI.document.utf8)) as? [String: Any]
        let paths = try #require(json?["paths"] as? [String: [String: [String: Any]]])
        let components = try #require(json?["components"] as? [String: Any])
        let shared = try #require(components["parameters"] as? [String: [String: Any]])
        func name(of parameter: [String: Any]) -> String? {
            guard let reference = parameter["$ref"] as? String else { return parameter["name"] as? String }
            let key = String(reference.dropFirst("#/components/parameters/".count))
            return shared[key]?["name"] as? String
        }
        #expect(Set(paths.keys) == Set(APIRoute.allCases.map { "/\($0.rawValue)" }))
        for route in APIRoute.allCases {
            let operations = paths["/\(route.rawValue)"] ?? [:]
            #expect(Set(operations.keys) == Set(route.methods.map(\.rawValue)), "\(route)")
            for method in route.methods {
                let parameters = operations[method.rawValue]?["parameters"] as? [[String: Any]] ?? []
                let names: [String] = parameters.compactMap { name(of: $0) }
                #expect(names.sorted() == route.parameters(method).sorted(), "\(method) \(route)")
                // Operations that are open to every user have no `x-permission`.
                let permission: String = operations[method.rawValue]?["x-permission"] as? String ?? "metrics"
                #expect(permission == route.permission(method)?.rawValue, "\(method) \(route)")
            }
        }
    }

    @Test("every console route that changes the broker or shows payloads requires the operate permission")
    func permissions() {
        let acting = APIRoute.allCases.flatMap { route in
            route.methods.filter { $0 != .get && route != .session }.map { route.permission($0) }
        }
        #expect(acting.count == 15 && acting.allSatisfy { $0 == .operate })
        #expect([APIRoute.retained, .message, .trace, .queue].allSatisfy { $0.permission(.get) == .operate })
        #expect(APIRoute.clients.permission(.get) == .view && APIRoute.clients.permission(.delete) == nil)
    }

    private static func parameters(_ query: String) throws -> RouteParameters {
        let head = HTTPRequestHead(version: .http1_1, method: .GET, uri: "/api/v1/clients?\(query)")
        return try RouteParameters(try #require(ConsoleRequest(head, from: nil)), of: .clients)
    }

    @Test("a console request's query parameters are percent-decoded, and an empty one counts as absent")
    func parameters() throws {
        let parameters = try Self.parameters("search=a%26b%2Fc+%2B&state=")
        #expect(parameters["search"] == "a&b/c +" && parameters["state"] == nil && parameters["node"] == nil)
    }

    @Test(
        "an unknown or repeated query parameter gives a console error that names it",
        arguments: ["serch=a", "state=a&state=b"]
    )
    func wrongParameters(query: String) {
        let problem = #expect(throws: ConsoleProblem.self) { try Self.parameters(query) }
        #expect(problem?.kind == .badParameter && problem?.detail.contains("'\(query.prefix(5))") == true)
    }
}
