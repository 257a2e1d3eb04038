import Testing

@testable import DunlinHTTPAccess

private struct JWKSResponder: HTTPRequesting {
    var status: Int

    func send(_ request: HTTPRequest) async throws(HTTPAccessError) -> HTTPResponse {
        #expect(request.responseBytesMax == 1024 * 1024)
        return HTTPResponse(status: self.status, body: [1])
    }
}

@Suite("JWT keys by URL")
struct HTTPKeySourceTests {
    @Test("a JWT key URL may use plain HTTP only for loopback hosts")
    func urls() {
        for url in ["https://example.org/keys", "http://localhost/keys", "http://127.0.0.2:80/", "http://[::1]:80/"] {
            #expect(HTTPKeySource.problem(url: url) == nil, "\(url)")
        }
        for url in ["http://example.org/", "http://10.0.0.1/", "http://127.0.0.1.example.org/", "file:///keys", ""] {
            #expect(HTTPKeySource.problem(url: url + "?hidden")?.contains("hidden") == false, "\(url)")
        }
    }

    @Test("fetching JWT keys by URL succeeds only with HTTP status 200", arguments: [200, 204, 302, 404, 500])
    func statuses(status: Int) async {
        let source = HTTPKeySource(identity: "hidden", requester: JWKSResponder(status: status), timeout: .seconds(1))
        let document = try? await source.fetch()
        #expect((document != nil) == (status == 200))
        #expect(!String(reflecting: source).contains("hidden"))
    }
}
