import NIOCore
import NIOEmbedded
import NIOHTTP1
import Testing

@testable import DunlinConsole

@Suite("The console's requests and responses")
struct ConsoleValueTests {
    @Test("a Prometheus metric is printed with HELP and TYPE lines and one line per series, with label values escaped")
    func metric() {
        let values = [("plain", 1), ("a\"b\\c\nd", 2)]
        let metric = Metric(.gauge, "dunlin_peer_linked", "Whether.", by: "peer", values)
        #expect(
            metric.text == """
                # HELP dunlin_peer_linked Whether.
                # TYPE dunlin_peer_linked gauge
                dunlin_peer_linked{peer="plain"} 1
                dunlin_peer_linked{peer="a\\"b\\\\c\\nd"} 2

                """
        )
        #expect(Metric(.counter, "a_total", "A.", 3).text == "# HELP a_total A.\n# TYPE a_total counter\na_total 3\n")
        #expect(Metric(.gauge, "none", "None.", by: "peer", [(String, Int)]()).text == "")
    }

    @Test("a console error response is valid JSON even if its detail text has quotes or newlines")
    func problem() {
        let response = ConsoleResponse(ConsoleProblem(.loginNeeded, "a \"b\"\n</script>"))
        #expect(response.type == "application/problem+json")
        #expect(response.status == .unauthorized)
        let title = #""title":"Authentication required.","type":"problems/login-needed"}"#
        #expect(response.body == #"{"detail":"a \"b\"\n</script>","# + title + "\n")
        #expect(response.head(.http1_1, keepsAlive: false).headers["WWW-Authenticate"] == ["Bearer"])
    }

    @Test("the console's port is advertised to other nodes unless it is bound to loopback")
    func port() throws {
        #expect(Console.portForOthers(try SocketAddress(ipAddress: "127.0.0.1", port: 7948)) == nil)
        #expect(Console.portForOthers(try SocketAddress(ipAddress: "10.0.0.1", port: 7948)) == 7948)
        #expect(Console.portForOthers(try SocketAddress(ipAddress: "0.0.0.0", port: 7949)) == 7949)
    }

    @Test("the console parses a request's URI into a path and query parameters, and refuses an invalid URI")
    func request() throws {
        func request(_ uri: String) -> ConsoleRequest? {
            ConsoleRequest(HTTPRequestHead(version: .http1_1, method: .GET, uri: uri), from: nil)
        }
        let strict = try #require(request("/readyz?strict&a=b%2Fc"))
        #expect(strict.path == "/readyz" && strict.has("strict") && !strict.has("b"))
        #expect(strict.query.last?.value == "b/c")
        for wrong in [
            "readyz", "ftp://example.org/readyz", "http:///readyz", "http://a@b/", "//example.org/readyz", "*", "",
        ] {
            #expect(request(wrong) == nil, "\(wrong)")
        }
    }

    @Test("the health check reports an event loop as stuck only when a probe task has waited 30 s to run on it")
    func loops() {
        let (busy, idle) = (EmbeddedEventLoop(), EmbeddedEventLoop())
        let watch = LoopWatch()
        let start = NIODeadline.now()
        // The first check only submits the task, so it cannot report a loop as stuck yet.
        #expect(!watch.isAnyStuck([busy, idle], now: start))
        idle.run()
        #expect(!watch.isAnyStuck([busy, idle], now: start + .seconds(29)))
        #expect(watch.isAnyStuck([busy, idle], now: start + .seconds(30)))
        busy.run()
        idle.run()
        #expect(!watch.isAnyStuck([busy, idle], now: start + .seconds(90)))
    }

    @Test("a console login link works once, and expires after five minutes")
    func link() {
        var sessions = ConsoleSessions()
        let now = NIODeadline.uptimeNanoseconds(1)
        sessions.addLink("a", now: now)
        sessions.addLink("b", now: now)
        let late = now + ConsoleSessions.linkTimeMax
        let tries = [("c", now), ("a", now), ("a", now), ("b", late)].map { sessions.useLink($0, now: $1) }
        #expect(tries == [false, true, false, false])
    }

    @Test(
        "the console forwards a WebSocket request to the broker with the browser's address, removing token and Origin"
    )
    func webSocket() throws {
        let headers = HTTPHeaders([
            ("Host", "a:7948"), ("Origin", "http://a:7948"), ("Upgrade", "websocket"),
            ("Sec-WebSocket-Protocol", "mqtt, dunlin.secret"),
        ])
        let head = HTTPRequestHead(version: .http1_1, method: .GET, uri: "/mqtt", headers: headers)
        let source = try SocketAddress(ipAddress: "::1", port: 99)
        let request = try #require(ConsoleRequest(head, from: source))
        let upgrade = try #require(ConsoleUpgradeRequest(request))
        #expect(upgrade.request.bearerToken == "secret")
        let proxied = upgrade.proxied
        #expect(
            proxied == "PROXY TCP6 ::1 ::1 99 99\r\nGET /mqtt HTTP/1.1\r\nHost: a:7948\r\nUpgrade: websocket\r\n"
                + "Sec-WebSocket-Protocol: mqtt\r\n\r\n"
        )
    }
}
