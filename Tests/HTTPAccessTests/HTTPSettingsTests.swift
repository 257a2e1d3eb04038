import LocalBroker
import NIOCore
import NIOPosix
import Synchronization
import TestSupport
import Testing

@testable import DunlinHTTPAccess

@Suite("URLs, address policies and header files")
struct HTTPSettingsTests {
    @Test("a URL is split into its parts, and its description hides the credentials and the query")
    func parts() throws {
        let url = try HTTPURL("HTTPS://a%40b:secret@[::1]:8443/auth?key=secret")
        #expect(url.isEncrypted && url.host == "::1" && url.port == 8443)
        #expect(url.target == "/auth?key=secret")
        #expect(url.authorization == "Basic YUBiOnNlY3JldA==")
        #expect("\(url)" == "https://***@[::1]:8443/auth?***")
        #expect(try HTTPURL("http://auth_service?a").target == "/?a")
    }

    @Test(
        "an invalid HTTP URL is rejected with an error that does not reveal its text",
        arguments: [
            "secret", "ftp://secret", "http:///secret", "http://a:secret/x@h", "http://h:0/secret", "http://::1/secret",
            "http://h/secret\r\nA: b", "http://h/#secret", "http://a:secret%@h",
        ]
    )
    func invalid(text: String) {
        let error = #expect(throws: HTTPAccessError.self) { try HTTPURL(text) }
        #expect(error?.description.contains("secret") == false)
        #expect(HTTPURL.redacted(text) == "***")
    }

    @Test(
        "a redacted URL hides a password even if it contains unencoded delimiters",
        arguments: ["https://a:12/secret@h", "https://a:b@secret?c@h", "https://sec/ret@h/"]
    )
    func ambiguousCredentials(text: String) {
        #expect(HTTPURL.redacted(text) == "https://***")
    }

    @Test("the plain HTTP policy limits which IP addresses an http URL may name, but does not apply to https URLs")
    func literals() throws {
        let rows: [(String, Bool, Bool)] = [
            ("http://127.0.0.2", true, true), ("http://[::1]", true, true), ("http://10.0.0.1", false, true),
            ("http://192.0.2.1", false, false), ("http://[::ffff:192.0.2.1]", false, false),
            ("http://[2001:db8::1]", false, false), ("https://192.0.2.1", true, true),
        ]
        for (text, isLoopback, isPrivate) in rows {
            #expect(try HTTPURL(text).mayBeReached(under: .loopback) == isLoopback, "\(text)")
            #expect(try HTTPURL(text).mayBeReached(under: .privateAddresses) == isPrivate, "\(text)")
        }
    }

    @Test("an http URL's host resolves only to addresses that the plain HTTP policy allows, with failed addresses last")
    func resolution() async throws {
        let all = try ["192.0.2.1", "10.0.0.1", "10.0.0.2"].map { try SocketAddress(ipAddress: $0, port: 80) }
        let lookup = MultiThreadedEventLoopGroup.singleton.next().makeSucceededFuture(all)
        let resolver = PlainHostResolver(policy: .privateAddresses) { lookup }
        #expect(try await resolver.addresses() == [all[1], all[2]])
        resolver.onFailure(of: all[1])
        #expect(try await resolver.addresses() == [all[2], all[1]])
        await #expect(throws: PlainHTTPPolicy.loopback.refusal) {
            try await PlainHostResolver(policy: .loopback) { lookup }.addresses()
        }
    }

    @Test("a failed host name lookup is not cached, so the next request repeats it")
    func failedLookup() async throws {
        let count = Mutex(0)
        let resolver = PlainHostResolver(policy: .loopback) {
            count.withLock { $0 += 1 }
            return MultiThreadedEventLoopGroup.singleton.next().makeFailedFuture(HTTPAccessError("unknown"))
        }
        for _ in 0..<2 { await #expect(throws: HTTPAccessError.self) { try await resolver.addresses() } }
        #expect(count.withLock { $0 } == 2)
    }

    @Test("an HTTP request times out if the lookup of its host name never returns")
    func slowLookup() async throws {
        let promise = MultiThreadedEventLoopGroup.singleton.next().makePromise(of: [SocketAddress].self)
        defer { promise.succeed([]) }
        let resolver = PlainHostResolver(policy: .loopback) { promise.futureResult }
        let requester = try HTTPRequester(url: HTTPURL("http://localhost"), trustFile: nil, resolver: resolver)
        await #expect(throws: HTTPAccessError("the request timed out")) {
            try await requester.send(HTTPRequest(method: .get, responseBytesMax: 1, timeout: .milliseconds(10)))
        }
    }

    @Test("the error message for an invalid HTTP authentication setting begins with the setting's command-line flag")
    func validation() {
        let changes: [String: (inout HTTPAuthConfiguration) -> Void] = [
            "--auth-url": { $0.url = "http://192.0.2.1" },
            "--auth-acl-url": { $0.aclURL = $0.url },
            "--auth-superuser-url": { $0.superuserURL = $0.url },
            "--auth-timeout": { $0.timeoutSeconds = 10 },
            "--auth-cache": { $0.cacheSeconds = -1 },
        ]
        for (flag, change) in changes {
            var configuration = HTTPAuthConfiguration(url: "http://localhost")
            configuration.format = .rabbitMQ
            change(&configuration)
            let error = #expect(throws: HTTPAccessError.self) { try configuration.validate() }
            #expect(error?.description.hasPrefix(flag) == true)
        }
    }

    @Test(
        "an invalid line in an HTTP header file is reported by its number, without its content",
        arguments: ["secret", "Bearer secret: x", ": secret", "A: secret\rB: c", "Content-Length: secret"]
    )
    func invalidHeader(line: String) {
        let error = #expect(throws: AccessFileError.self) { try HeaderFile.parse("# comment\n\(line)\n") }
        #expect(error?.line == 2)
        #expect(error?.description.contains("secret") == false)
    }

    @Test("reloading an HTTP header file that has been emptied fails and keeps the previous headers")
    func reload() async throws {
        try await TestFiles.run { files in
            let file = try HeaderFile(path: files.write("headers", "\r\nX-Key:  a: b \r\n"))
            _ = try files.write("headers", "")
            #expect(throws: AccessFileError.self) { try file.reload() }
            #expect(file.headers == [HTTPHeader(name: "X-Key", value: "a: b")])
        }
    }
}
