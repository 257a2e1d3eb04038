import NIOCore
import Synchronization
import TestSupport
import Testing

@testable import DunlinHTTPAccess
@testable import LocalBroker

@Suite("The HTTP authentication service")
struct HTTPAuthServiceTests {
    /// Returns the given responses in order, and then fails.
    private final class Script: HTTPRequesting {
        private let state: Mutex<(responses: ArraySlice<(Int, String)>, bodies: [String])>
        let log = LogLines()

        init(_ responses: (Int, String)...) { self.state = Mutex((responses[...], [])) }

        var bodies: [String] { self.state.withLock { $0.bodies } }

        func send(_ request: HTTPRequest) async throws(HTTPAccessError) -> HTTPResponse {
            let next = self.state.withLock { state in
                state.bodies.append(String(decoding: request.body, as: UTF8.self))
                return state.responses.popFirst()
            }
            guard let (status, body) = next else { throw HTTPAccessError("connection refused") }
            return HTTPResponse(status: status, body: Array(body.utf8))
        }

        func service(_ format: HTTPAuthFormat, hasSuperusers: Bool = false) throws -> HTTPAuthService {
            var configuration = HTTPAuthConfiguration(url: "http://a:secret@localhost/login?secret")
            configuration.format = format
            if format != .rabbitMQ { configuration.aclURL = "http://localhost/acl" }
            if hasSuperusers { configuration.superuserURL = "http://localhost/superuser" }
            return try HTTPAuthService(configuration, logger: self.log.logger) { _ in self }
        }
    }

    private let login = AuthenticationRequest(clientID: "c", userName: "u", password: Array("secret".utf8))

    private func outcome(_ login: ServiceLogin) -> String {
        switch login {
        case .accepted(_, let topics): topics == nil ? "unrestricted" : "accepted"
        case .denied: "denied"
        case .unavailable: "unavailable"
        }
    }

    @Test("an HTTP authentication response accepts or denies a login as the EMQX, go-auth or RabbitMQ format specifies")
    func responses() async throws {
        let rows: [(HTTPAuthFormat, Int, String, String)] = [
            (.emqx, 204, "", "accepted"),
            (.emqx, 200, #"{"result":"allow","client_attrs":[[1e999]]}"#, "accepted"),
            (.emqx, 200, #"{"result":"allow","expire_at":null}"#, "accepted"),
            (.emqx, 200, #"{"result":"allow","is_superuser":true}"#, "unrestricted"),
            (.emqx, 200, #"{"result":"deny","is_superuser":true}"#, "denied"),
            (.emqx, 200, #"{"result":"ignore"}"#, "denied"),
            (.emqx, 200, #"{"result":"allow","expire_at":"soon"}"#, "unavailable"),
            (.emqx, 202, #"{"result":"allow"}"#, "unavailable"),
            (.emqx, 200, #"{"\ud800":1e999,"result":"\x"}"#, "unavailable"),
            (.emqx, 200, "", "unavailable"),
            (.goAuth, 201, "deny", "accepted"),
            (.goAuthJSON, 200, #"{"Ok":true,"Error":""}"#, "accepted"),
            (.goAuthJSON, 200, #"{"ok":false}"#, "denied"),
            (.goAuthJSON, 200, #"{"ok":false,"OK":true}"#, "unavailable"),
            (.goAuthJSON, 200, #"{"ok":1}"#, "unavailable"),
            (.goAuthJSON, 204, "", "unavailable"),
            (.goAuthText, 200, "ok", "accepted"),
            (.goAuthText, 200, "not ok", "denied"),
            (.rabbitMQ, 200, "allow management\n", "unrestricted"),
            (.rabbitMQ, 200, "deny", "denied"),
            (.rabbitMQ, 201, "allow", "unrestricted"),
            (.rabbitMQ, 403, "deny", "denied"),
            (.goAuthJSON, 401, #"{"ok":false}"#, "denied"),
            (.emqx, 403, #"{"result":"deny"}"#, "denied"),
            (.emqx, 403, #"{"result":"allow"}"#, "unavailable"),
            (.emqx, 200, #"{"result":"allow","acl":null}"#, "accepted"),
            (.emqx, 200, #"{"result":"allow","is_superuser":"true"}"#, "unrestricted"),
            (.emqx, 200, #"{"result":"allow","is_superuser":"false"}"#, "accepted"),
            (.rabbitMQ, 200, "allowed", "unavailable"),
        ]
        for (format, status, body, expected) in rows {
            let login = try await Script((status, body)).service(format).logIn(self.login)
            #expect(self.outcome(login) == expected, "\(format) \(status) \(body)")
        }
    }

    @Test(
        "without a valid response body, HTTP status 400, 401, 403 or 404 denies a login only in the go-auth format",
        arguments: HTTPAuthFormat.allCases
    )
    func statuses(format: HTTPAuthFormat) async throws {
        for status in [302, 400, 401, 403, 404, 408, 429, 500, 503] {
            let login = try await Script((status, "ok")).service(format).logIn(self.login)
            #expect(
                self.outcome(login) == (format == .goAuth && (400...404).contains(status) ? "denied" : "unavailable")
            )
        }
    }

    @Test("special characters in names and passwords cannot add fields to an HTTP authentication request")
    func escaping() throws {
        var request = AuthenticationRequest(clientID: "+&a=%", userName: "\"\\\n", password: [0])
        request.remoteAddress = try SocketAddress(ipAddress: "::ffff:10.0.0.1", port: 1)
        let json = #"{"username":"\"\\\n","password":"\u0000","clientid":"+&a=%","peerhost":"10.0.0.1"}"#
        #expect(HTTPAuthFormat.emqx.loginBody(request) == json)
        request.password = [0xFF]
        #expect(HTTPAuthFormat.emqx.loginBody(request) == nil)
        let form = "username=%22%5C%0A&password=%FF&client_id=%2B%26a%3D%25&vhost=%2F"
        #expect(HTTPAuthFormat.rabbitMQ.loginBody(request) == form)
    }

    @Test("an authentication response in EMQX format sets the login's expiry time and its allowed topics")
    func grant() async throws {
        let body = #"{"result":"allow","expire_at":9,"acl":{"pub":["p"],"sub":["s/#"],"all":["${clientid}"]}}"#
        guard case .accepted(let client, _) = try await Script((200, body)).service(.emqx).logIn(self.login) else {
            throw HTTPAccessError("not accepted")
        }
        #expect(client.expiresAt == 9)
        #expect(client.grant == TopicGrant(publish: ["%c", "p"], subscribe: ["%c", "s/#"]))
    }

    @Test(
        "a login is denied if the EMQX-format response has an unsupported or invalid ACL",
        arguments: [
            "[1]", "[{}]", #"[{"permission":"deny","action":"all","topic":"${cert_subject}"}]"#,
            #"[{"permission":"allow","action":"all","topic":"t","ipaddr":"::1"}]"#,
            #"[{"permission":"deny","action":"all","topic":"t","qos":[3]}]"#, #"{"deny":[]}"#, #"{"pub":"a"}"#,
            #"{"pub":["a#b"]}"#, #"{"sub":["eq a/#"]}"#,
        ]
    )
    func otherACL(acl: String) async throws {
        let service = try Script((200, #"{"result":"allow","acl":\#(acl)}"#)).service(.emqx)
        #expect(await self.outcome(service.logIn(self.login)) == "denied")
    }

    @Test("an EMQX ACL is refused if a filter contains a user name or client ID that looks like a placeholder, like %c")
    func placeholderName() {
        #expect(throws: AccessFileError.self) {
            try EMQXRules(names: ["%c", "other"]).grant(.object(["all": .array([.string("users/%c/#")])]))
        }
    }

    @Test("a client is exempt from topic authorization only if the authentication service says it is a superuser")
    func superuser() async throws {
        for (status, expected) in [(200, "unrestricted"), (403, "accepted"), (500, "unavailable")] {
            let script = Script((200, ""), (status, ""))
            let login = try await script.service(.goAuth, hasSuperusers: true).logIn(self.login)
            #expect(self.outcome(login) == expected)
            #expect(script.bodies.last == #"{"username":"u"}"#)
        }
    }

    @Test("with a go-auth service, a subscription is allowed only if both subscribe and read access are granted")
    func subscription() async throws {
        let request = TopicRequest(isSubscription: true, topic: "t", qos: 1, retain: false, clientID: "c")
        for (status, expected) in [(200, TopicDecision.allowed), (403, .denied), (500, .unavailable)] {
            let script = Script((200, ""), (status, ""))
            #expect(try await script.service(.goAuth).authorize(request) == expected)
            #expect(script.bodies == [4, 1].map { #"{"username":"","clientid":"c","topic":"t","acc":\#($0)}"# })
        }
    }

    @Test("the start and end of an authentication service outage are logged without revealing secrets")
    func logging() async throws {
        let script = Script((200, "secret"), (204, ""), (204, ""))
        let service = try script.service(.emqx)
        for _ in 0..<3 { _ = await service.logIn(self.login) }
        #expect(script.log.lines.count == 2 && script.log.contains("available again"))
        #expect(!script.log.contains("secret"))
    }

    @Test("intermittent failures of the authentication service are logged at most once every ten seconds")
    func logLimit() {
        var reports = OutageReports()
        let start = ContinuousClock.now
        let logged = [0, 9, 10].flatMap { [reports.onFailure("", now: start + .seconds($0)), reports.onSuccess()] }
        #expect(logged == [true, true, false, false, true, true])
    }
}
