import Testing

@testable import DunlinClient

@Suite("Names of certificates")
struct ServerNameTests {
    @Test(
        "a certificate name must equal the host name, except that a wildcard can stand for the whole first label",
        arguments: [
            ("gateway-1", "gateway-1", true), ("Gateway-1", "gateway-1", true),
            ("a.example.com", "a.example.com.", true),
            ("*.example.com", "a.example.com", true), ("*.example.com", "a.b.example.com", false),
            ("*.example.com", "example.com", false), ("*.com", "example.com", false), ("*", "localhost", false),
            ("example.com", "a.example.com", false), ("", "a", false), ("a*.example.com", "ab.example.com", false),
        ]
    )
    func names(pattern: String, host: String, matches: Bool) {
        #expect(ServerNameCheck.matches(pattern, host) == matches)
    }
}
