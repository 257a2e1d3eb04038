import Testing

@testable import LocalBroker

@Suite("Allowed WebSocket origins")
struct WebSocketOriginsTests {
    @Test(
        "by default, only WebSocket origins with private addresses or local host names are allowed",
        arguments: [
            ("http://localhost", true), ("https://LOCALHOST:3000", true), ("http://127.0.0.1:8083", true),
            ("http://192.168.1.5", true), ("http://[::1]:80", true), ("https://[fd00::5]", true),
            ("http://8.8.8.8", false), ("http://[2001:db8::1]", false), ("https://example.org", false),
            ("http://10.0.0.1.example.org", false), ("http://localhost.example.org", false), ("null", false),
            ("", false), ("file://", false), ("http://", false), ("http://[::1", false), ("http://127.0.0.1:x", false),
            ("http://user@127.0.0.1", false), ("ws://gateway", false), ("http://gateway:8083", true),
            ("http://dunlin_1", true), ("http://pi.local", true), ("https://broker.corp.internal", true),
            ("http://nas.home.arpa", true), ("http://4.3.2.1.in-addr.arpa", false), ("http://local.example", false),
            ("http://134744072", false), ("http://.local", false), ("http://a b", false),
            ("http://localhost/", true), ("http://localhost:3000/", true), ("http://example.org/", false),
            ("http://example.org/.local", false), ("http://example.org/://localhost", false), ("ws://localhost", false),
            ("ftp://localhost", false), ("content://localhost", false), ("ipfs://localhost", false), ("://x", false),
            ("a b://localhost", false), ("localhost", false),
        ]
    )
    func ownNetwork(origin: String, isAllowed: Bool) throws {
        let origins = WebSocketOrigins(.init(host: "", port: 0, webSocket: .init()), of: BrokerConfiguration())
        #expect(origins == .ownNetwork)
        #expect(origins.allow(origin) == isAllowed)
    }

    @Test(
        "WebSocket origins with an app's own scheme, such as capacitor://, are allowed by default",
        arguments: [
            "capacitor://localhost", "ionic://localhost", "Capacitor://localhost/", "app://localhost", "app://bundle",
            "tauri://localhost", "org.example.my-app://app.example.org", "chrome-extension://aapbdbdomjkkjkaonfhkkikf",
        ]
    )
    func apps(origin: String) {
        #expect(WebSocketOrigins.ownNetwork.allow(origin))
        #expect(!WebSocketOrigins.listed(["https://a.example"]).allow(origin))
    }

    @Test("all WebSocket origins are allowed if the listener requires authentication or is open to public addresses")
    func any() {
        var configuration = BrokerConfiguration()
        var listener = BrokerConfiguration.Listener(host: "", port: 0, webSocket: .init())
        configuration.access.passwordFile = "p"
        #expect(WebSocketOrigins(listener, of: configuration) == .any)
        listener.anonymous = .privateAddresses
        #expect(WebSocketOrigins(listener, of: configuration) == .ownNetwork)
        listener.anonymous = .everyone
        #expect(WebSocketOrigins(listener, of: BrokerConfiguration()) == .any)
        listener.anonymous = nil
        listener.tls = .init(certificateFile: "", privateKeyFile: "", clientCertificates: .required)
        #expect(WebSocketOrigins(listener, of: BrokerConfiguration()) == .any)
        listener.tls = nil
        configuration = BrokerConfiguration()
        configuration.allowsPublicAddresses = true
        #expect(WebSocketOrigins(listener, of: configuration) == .any)
    }

    @Test("with a list of WebSocket origins, only those origins are allowed")
    func listed() {
        let options = BrokerConfiguration.Listener.WebSocketOptions(allowedOrigins: ["https://a.example"])
        let origins = WebSocketOrigins(.init(host: "", port: 0, webSocket: options), of: BrokerConfiguration())
        #expect(origins.allow("https://a.example"))
        #expect(!origins.allow("http://localhost"))
    }

    @Test(
        "a WebSocket origin matches an entry in the allow list regardless of letter case, path or default port",
        arguments: [
            ("https://a.example/", "https://a.example", true), ("https://a.example", "https://a.example/", true),
            ("https://A.example", "https://a.example", true), ("https://a.example:443", "https://a.example", true),
            ("http://a.example:80/", "http://a.example", true), ("https://a.example/app/", "https://a.example", true),
            ("http://a.example:8080", "http://a.example", false),
            ("https://a.example", "http://a.example", false), ("https://a.example", "https://a.example.org", false),
            ("capacitor://localhost", "capacitor://localhost", true), ("ionic://localhost/", "ionic://localhost", true),
            ("app://bundle", "app://bundle", true), ("app://bundle", "app://other", false),
            ("file://", "file://", true), ("null", "null", true), ("https://a.example", "null", false),
        ]
    )
    func forms(listed: String, sent: String, isAllowed: Bool) {
        #expect(WebSocketOrigins.listed([listed]).allow(sent) == isAllowed)
    }
}
