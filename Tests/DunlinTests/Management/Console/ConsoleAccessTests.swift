import LocalBroker
import NIOCore
import NIOHTTP1
import Testing

@testable import DunlinAuth
@testable import DunlinConsole

@Suite("Access to the console and the metrics")
struct ConsoleAccessTests {
    private static let token = "0123456789abcdef0123456789abcdef"

    /// Returns the reason for refusing a request, or nil if the request is allowed.
    private static func problem(
        _ anonymous: ConsoleConfiguration.Anonymous = .loopback,
        from address: String = "127.0.0.1",
        _ headers: [(String, String)] = [("Host", "127.0.0.1:7948")]
    ) throws -> ConsoleProblem.Kind? {
        let head = HTTPRequestHead(version: .http1_1, method: .GET, uri: "/metrics", headers: HTTPHeaders(headers))
        let request = try #require(ConsoleRequest(head, from: try SocketAddress(ipAddress: address, port: 40_000)))
        var access = ConsoleAccess(anonymous: anonymous)
        access.tokens = try ConsoleTokens("metrics \(Self.token)\n")
        do throws(ConsoleProblem) {
            try access.require(.metrics, request)
            return nil
        } catch {
            return error.kind
        }
    }

    @Test(
        "a console request without a token is allowed only from addresses that the anonymous setting permits",
        arguments: [
            ("127.0.0.1", [true, true, false]), ("127.9.9.9", [true, true, false]), ("::1", [true, true, false]),
            ("10.1.2.3", [false, true, false]), ("fd00::1", [false, true, false]), ("8.8.8.8", [false, false, false]),
        ]
    )
    func addresses(address: String, isAllowed: [Bool]) throws {
        let kinds: [ConsoleConfiguration.Anonymous] = [.loopback, .private, .nobody]
        for (anonymous, isAllowed) in zip(kinds, isAllowed) {
            #expect(try Self.problem(anonymous, from: address) == (isAllowed ? nil : .loginNeeded), "\(anonymous)")
        }
    }

    @Test(
        "a console request that a proxy has forwarded does not count as local",
        arguments: ["Forwarded", "X-Forwarded-For", "Via", "via"]
    )
    func proxies(header: String) throws {
        #expect(try Self.problem(.loopback, [("Host", "localhost"), (header, "x")]) == .loginNeeded)
    }

    @Test(
        "an anonymous console request for a public host name is refused, to prevent DNS rebinding",
        arguments: [
            ("localhost:7948", nil), ("gateway-1", nil), ("[::1]:7948", nil), ("node.internal:80", nil),
            ("LOCALHOST", nil), ("example.org:7948", .wrongHost), ("127.0.0.1.example.org", .wrongHost),
            ("", .wrongHost), ("a b", .wrongHost),
        ] as [(String, ConsoleProblem.Kind?)]
    )
    func names(host: String, problem: ConsoleProblem.Kind?) throws {
        #expect(try Self.problem(.loopback, [("Host", host)]) == problem)
        #expect(try Self.problem(.loopback, []) == .wrongHost)
    }

    @Test("the console accepts a valid token from any address, and refuses an invalid one even on loopback")
    func tokens() throws {
        let headers = [("Host", "example.org"), ("Via", "proxy")]
        for kind in ["Bearer", "bearer"] {
            let valid = headers + [("Authorization", "\(kind) \(Self.token)")]
            #expect(try Self.problem(.nobody, from: "8.8.8.8", valid) == nil)
        }
        for wrong in ["Bearer \(Self.token)x", "Bearer", "Basic \(Self.token)", Self.token, ""] {
            let headers = [("Host", "127.0.0.1"), ("Authorization", wrong)]
            #expect(try Self.problem(.loopback, headers) == .loginNeeded, "\(wrong)")
        }
    }

    @Test("a console request from another origin is refused")
    func origins() throws {
        func isRefused(_ headers: [(String, String)]) throws -> Bool {
            let head = HTTPRequestHead(version: .http1_1, method: .DELETE, uri: "/", headers: HTTPHeaders(headers))
            let request = try #require(ConsoleRequest(head, from: nil))
            do throws(ConsoleProblem) {
                try ConsoleAccess.requireOwnOrigin(request)
                return false
            } catch {
                return error.kind == .notAllowed
            }
        }
        let host = ("Host", "n1:7948")
        for own in [[host], [host, ("Origin", "http://n1:7948")], [host, ("Origin", "https://N1:7948")]] {
            #expect(try !isRefused(own), "\(own)")
        }
        for other in ["http://n1", "http://evil.example", "null", "", "http://n1:7948.evil.example"] {
            #expect(try isRefused([host, ("Origin", other)]), "\(other)")
        }
        #expect(try isRefused([("Origin", "http://")]))
    }

    @Test("a console login ends when it expires, when the user's password changes, or when the user logs out")
    func logins() async throws {
        let now = NIODeadline.now()
        let hash = try await PasswordHash.hash("secret", iterations: 4096)
        var access = ConsoleAccess(anonymous: .nobody)
        access.users.permissions = [UserName("ann"): .view]
        access.users.passwords = try PasswordFile("").setting(user: "ann", hash: hash).setting(
            user: "device",
            hash: hash
        )
        for (user, password) in [("ann", "wrong"), ("device", "secret"), ("nobody", "secret")] {
            #expect(await ConsoleLogin(user: user, password: password).check(access) == nil, "\(user)")
        }
        let found = try #require(await ConsoleLogin(user: "ann", password: "secret").check(access))
        #expect(found.principal == ConsolePrincipal(permission: .view, name: "ann"))
        access.sessions.open("t1", found.owner, now: now)
        let headers = HTTPHeaders([("Authorization", "Bearer t1")])
        let head = HTTPRequestHead(version: .http1_1, method: .GET, uri: "/", headers: headers)
        let request = try #require(ConsoleRequest(head, from: nil))
        #expect(try access.require(.view, request, now: now).name == "ann")
        #expect(throws: ConsoleProblem.self) { try access.require(.operate, request, now: now) }
        #expect(throws: ConsoleProblem.self) { try access.require(.view, request, now: now + .hours(12)) }
        var changed = access
        let other = try await PasswordHash.hash("secret", iterations: 4096)
        changed.users.passwords = try access.users.passwords?.setting(user: "ann", hash: other)
        #expect(throws: ConsoleProblem.self) { try changed.require(.view, request, now: now) }
        access.sessions.close("t1")
        #expect(throws: ConsoleProblem.self) { try access.require(.view, request, now: now) }
    }

    @Test("the oldest console login is evicted when there are too many logins, and login tokens are unique")
    func manyLogins() {
        let now = NIODeadline.now()
        var sessions = ConsoleSessions()
        for number in 0...ConsoleSessions.countMax {
            sessions.open("\(number)", ConsoleSessions.Owner(name: "ann"), now: now + .milliseconds(Int64(number)))
        }
        let last = now + .seconds(1)
        #expect(sessions["0", now: last] == nil && sessions["1", now: last] != nil)
        let tokens = Set((0..<100).map { _ in ConsoleSessions.makeToken() })
        #expect(tokens.count == 100 && tokens.allSatisfy { $0.utf8.count == 43 })
    }

    @Test("a console token file may have comments, blank lines and CRLF line ends")
    func tokenFile() throws {
        let tokens = try ConsoleTokens("# Prometheus\r\n\r\n  metrics\t\(Self.token)  \r\n# end")
        #expect(tokens[Self.token]?.permission == .metrics)
        #expect(tokens["end"]?.permission == nil)
    }

    @Test("a console token that is listed with several permissions gets the highest one")
    func permissions() throws {
        let tokens = try ConsoleTokens("view \(Self.token)\nmetrics \(Self.token)")
        #expect(tokens[Self.token]?.permission == .view)
        #expect(ConsolePermission.allCases.sorted() == ConsolePermission.allCases && ConsolePermission.metrics < .view)
    }

    @Test("an error in a token file gives the line number but not the token")
    func wrongTokenFile() throws {
        for wrong in ["\(Self.token)", "metric \(Self.token)", "metrics tiny", "metrics \(Self.token) x", "metrics"] {
            let error = #expect(throws: ConsoleFileError.self) { try ConsoleTokens("\n\(wrong)\n") }
            let text = try #require(error?.description)
            #expect(text.hasPrefix("line 2 ") && !text.contains(Self.token) && !text.contains("tiny"), "\(text)")
        }
    }
}
