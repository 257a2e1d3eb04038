import DunlinControl
import Testing

@testable import DunlinAdminCommands
@testable import node

@Suite("How commands find their node")
struct NodeFinderTests {
    @Test(
        "the control socket setting accepts an absolute file or folder path or 'off', and refuses other values",
        arguments: [
            ("/a/b.sock", .path("/a/b.sock")), ("/a/", .folder("/a")), ("off", .off), ("a.sock", nil), ("", nil),
            ("/", nil), ("/" + String(repeating: "a", count: 103), nil),
        ] as [(String, ControlSocket?)]
    )
    func setting(text: String, value: ControlSocket?) {
        #expect(ControlSocket(argument: text) == value)
    }

    @Test("a command can select a running node by its name or by any of its addresses")
    func names() {
        let node = IdentityRequest.Response(
            name: "n1",
            release: "1",
            addresses: ["gossip": "10.0.0.1:7946", "mqtt": "[::]:1883"]
        )
        for name in ["n1", "10.0.0.1", "10.0.0.1:7946", "[::]:1883", "10.0.0.1:1883", "localhost:1883"] {
            #expect(node.matches(by: name), "\(name)")
        }
        for name in ["n2", "10.0.0.1:1884", "10.0.0.2", "10.0.0.2:7946", "localhost", ""] {
            #expect(!node.matches(by: name), "\(name)")
        }
    }
}
