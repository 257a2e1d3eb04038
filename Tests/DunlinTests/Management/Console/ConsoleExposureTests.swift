import Dunlin
import Logging
import NIOCore
import NIOHTTP1
import TestSupport
import Testing

@testable import DunlinConsole

@Suite("The console's exposure", .timeLimit(.minutes(3)))
struct ConsoleExposureTests {
    private static func status(
        _ console: Console,
        _ path: String,
        from address: String = "127.0.0.1",
        _ fields: [(String, String)] = []
    ) async throws -> UInt {
        var headers = HTTPHeaders(fields)
        headers.add(name: "Host", value: "localhost")
        let head = HTTPRequestHead(version: .http1_1, method: .GET, uri: path, headers: headers)
        let source = try SocketAddress(ipAddress: address, port: 40_000)
        let request = try #require(ConsoleRequest(head, from: source))
        return await console.respond(request).status.code
    }

    @Test("an embedded console refuses anonymous requests by default if the node's MQTT listener has a mount point")
    func embedded() async throws {
        var restricted = ClusterNodeConfiguration.test("a")
        restricted.broker.listeners[0].mountPoint = "hall/"
        let node = try await ClusterNode.start(restricted)
        var configuration = ConsoleConfiguration()
        configuration.logger.logLevel = .error
        let direct = Console(node, configuration: configuration)
        let attached = Console(configuration: configuration)
        attached.attach(node)
        configuration.anonymous = .loopback
        let explicit = Console(node, configuration: configuration)
        #expect(try await Self.status(direct, "/metrics") == 401)
        #expect(try await Self.status(attached, "/metrics") == 401)
        #expect(try await Self.status(explicit, "/metrics") == 200)
        await node.stop()
    }

    @Test("the console redirects a proxied request to HTTPS only if the proxy reports that its client used plain HTTP")
    func terminatingProxy() async throws {
        try await TestCertificates.run { certificates in
            var configuration = ConsoleConfiguration()
            configuration.certificateFile = certificates.certificateFile
            configuration.privateKeyFile = certificates.keyFile
            let console = Console(configuration: configuration)
            try console.check()
            let examples: [(String, String, UInt)] = [
                ("X-Forwarded-Proto", "https", 200), ("X-Forwarded-Proto", "HTTPS, http", 200),
                ("Forwarded", "for=_a;proto=https", 200), ("X-Forwarded-For", "10.0.0.9", 200),
                ("X-Forwarded-Proto", "http", 308), ("Forwarded", "for=_a; Proto=\"http\"", 308),
                ("Accept", "text/html", 308),
            ]
            for (name, value, expected) in examples {
                let status = try await Self.status(console, "/", from: "10.0.0.7", [(name, value)])
                #expect(status == expected, "\(name): \(value)")
            }
        }
    }
}
