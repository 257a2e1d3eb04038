import Dunlin
import Logging
import NIOCore
import NIOHTTP1
import ServiceLifecycle
import TestSupport
import Testing

@testable import DunlinConsole

@Suite("The console of an embedded node", .timeLimit(.minutes(3)))
struct ConsoleTests {
    private static func free(_ change: (inout ConsoleConfiguration) -> Void = { _ in }) -> ConsoleConfiguration {
        var configuration = ConsoleConfiguration()
        configuration.port = 0
        configuration.anonymous = .loopback
        configuration.logger.logLevel = .error
        change(&configuration)
        return configuration
    }

    private static func get(_ uri: String, _ console: Console) async throws -> (status: Int, text: String) {
        let headers = HTTPHeaders([("Host", "localhost")])
        let head = HTTPRequestHead(version: .http1_1, method: .GET, uri: uri, headers: headers)
        let source = try SocketAddress(ipAddress: "127.0.0.1", port: 40_000)
        let response = await console.respond(try #require(ConsoleRequest(head, from: source)))
        return (Int(response.status.code), response.body)
    }

    @Test("the health checks report starting, then ready, then draining over a node's life")
    func life() async throws {
        let console = Console(configuration: Self.free())
        try await console.start()
        #expect(try await Self.get("/startupz", console) == (503, "starting\n"))
        #expect(try await Self.get("/readyz", console) == (503, "starting\n"))
        #expect(try await Self.get("/livez", console) == (200, "ok\n"))
        #expect(try await Self.get("/metrics", console).status == 503)

        let node = try await ClusterNode.start(.test("a"))
        console.attach(node)
        #expect(try await Self.get("/startupz", console) == (200, "ok\n"))
        #expect(try await Self.get("/readyz?strict", console) == (200, "ok\n"))
        #expect(try await Self.get("/metrics", console).text.contains("\ndunlin_ready 1\n"))
        await node.broker.setAccepting(false)
        #expect(try await Self.get("/readyz", console) == (503, "draining\n"))
        await node.stop()
        #expect(try await Self.get("/readyz", console) == (503, "draining\n"))
        await console.stop()
        #expect(console.address == nil)
    }

    @Test("a console with a certificate redirects plain HTTP from other hosts to HTTPS, except for health probes")
    func secure() async throws {
        try await TestCertificates.run { certificates in
            let console = Console(
                configuration: Self.free {
                    $0.certificateFile = certificates.certificateFile
                    $0.privateKeyFile = certificates.keyFile
                }
            )
            try await console.start()
            func status(_ path: String, from address: String, isSecure: Bool = false) async throws -> Int {
                let headers = HTTPHeaders([("Host", "10.0.0.1:7948")])
                let head = HTTPRequestHead(version: .http1_1, method: .GET, uri: path, headers: headers)
                let source = try SocketAddress(ipAddress: address, port: 40_000)
                var request = try #require(ConsoleRequest(head, from: source))
                request.isSecure = isSecure
                let response = await console.respond(request)
                if response.status == .permanentRedirect {
                    #expect(response.headers.first?.value == "https://10.0.0.1:7948\(path)")
                }
                return Int(response.status.code)
            }
            #expect(try await status("/metrics?a=b", from: "10.0.0.7") == 308)
            #expect(try await status("/livez", from: "10.0.0.7") == 200)
            #expect(try await status("/metrics", from: "10.0.0.7", isSecure: true) == 401)
            #expect(try await status("/metrics", from: "127.0.0.1") == 503)
            await console.stop()
        }
    }

    @Test("the console closes its port when its ServiceGroup shuts down gracefully")
    func service() async throws {
        let node = try await ClusterNode.start(.test("a"))
        let console = Console(node, configuration: Self.free())
        let group = ServiceGroup(services: [node, console], logger: Logger(label: "test"))
        let run = Task { try await group.run() }
        try await eventually("the port is open") { console.address != nil }
        #expect(try await Self.get("/readyz", console).status == 200)
        await group.triggerGracefulShutdown()
        try await run.value
        #expect(console.address == nil)
    }

    @Test("if the console's port is in use or its token file is missing, the startup error names the port or the file")
    func errors() async throws {
        let first = Console(configuration: Self.free())
        try await first.start()
        let port = try #require(first.address?.port)
        let taken = await #expect(throws: ConsoleError.self) {
            try await Console(configuration: Self.free { $0.port = port }).start()
        }
        #expect(taken?.description.hasPrefix("cannot listen on 127.0.0.1 port \(port): ") == true)
        await first.stop()
        let missing = await #expect(throws: ConsoleError.self) {
            try await Console(configuration: Self.free { $0.tokenFile = "/nowhere/tokens" }).start()
        }
        #expect(missing?.description.contains("/nowhere/tokens") == true)
    }
}
