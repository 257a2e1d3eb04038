import Crypto
import NIOHTTP1
import Support

/// Validates the HTTP/1.1 GET request that opens a WebSocket. It does no I/O.
struct WebSocketRequest {
    /// The response to send.
    enum Decision: Equatable {
        case accept(response: String)
        case refuse(status: Int, reason: String)
    }

    /// The maximum total size of the request line and header fields, in bytes. It is large because browsers also send
    /// all of the host's cookies.
    static let lengthMax = 32 * 1024
    /// The subprotocol names for MQTT, compared case-insensitively. The first is the standard one. [MQTT-6.0.0-3]
    static let subprotocols = ["mqtt", "mqttv3.1", "mqttv3.1.1", "mqttv5", "mqttv5.0"]

    let head: HTTPRequestHead

    // MARK: Reading

    /// The value of a field. Repeated fields are joined with a comma. [RFC 9110, 5.3]
    private func field(_ name: String) -> String? {
        guard self.head.headers.contains(name: name) else { return nil }
        return self.list(name).joined(separator: ",")
    }

    /// The elements of a field that is a list.
    private func list(_ name: String) -> [Substring] { self.head.headers[canonicalForm: name] }

    /// The target's path without its query. The target may be a complete URI. [RFC 9112, 3.2.2]
    private var path: Substring {
        var rest = self.head.uri[...]
        for scheme in ["http://", "https://", "ws://", "wss://"] where rest.lowercased().hasPrefix(scheme) {
            let authority = rest.dropFirst(scheme.count)
            rest = authority.firstIndex(of: "/").map { authority[$0...] } ?? "/"
            break
        }
        return rest.prefix { $0 != "?" }
    }

    // MARK: Validation

    /// Whether the request asks for the configured path or for the root, where some libraries look by default. A slash
    /// at the end does not matter.
    private func isServed(_ path: String) -> Bool {
        guard self.path.first == "/" else { return false }
        let requested = self.path.last == "/" ? self.path.dropLast() : self.path
        return requested.isEmpty || requested == (path.last == "/" ? path.dropLast() : path[...])
    }

    /// Decides whether to accept the request. [RFC 6455, 4.2.1, 4.2.2]
    ///
    /// - Parameter path: the path at which MQTT is served. A request for `/` is accepted too.
    func decision(path: String, origins: WebSocketOrigins) -> Decision {
        // nginx forwards an upgrade as HTTP/1.0 by default.
        guard self.head.version.major == 1 else { return .refuse(status: 400, reason: "HTTP/1.1 is required") }
        guard self.head.headers["host"].count == 1 else {
            return .refuse(status: 400, reason: "the Host header is missing or repeated")
        }
        guard self.field("transfer-encoding") == nil, self.field("content-length") ?? "0" == "0" else {
            return .refuse(status: 400, reason: "a WebSocket request must not have a body")
        }
        guard self.isServed(path) else {
            return .refuse(status: 404, reason: "unknown path; MQTT is served at \(path) (setting: --ws-path)")
        }
        guard self.head.method == .GET else { return .refuse(status: 405, reason: "a WebSocket request must use GET") }
        guard self.list("upgrade").contains(where: { $0.lowercased() == "websocket" }),
            self.list("connection").contains(where: { $0.lowercased() == "upgrade" })
        else {
            return .refuse(status: 426, reason: "this port serves MQTT over WebSocket; a WebSocket upgrade is required")
        }
        guard self.field("sec-websocket-version") == "13" else {
            return .refuse(status: 426, reason: "only WebSocket version 13 is supported")
        }
        guard let key = self.field("sec-websocket-key"), Self.isKey(key) else {
            return .refuse(status: 400, reason: "Sec-WebSocket-Key is not 16 bytes in base64")
        }
        let offered = self.list("sec-websocket-protocol")
        guard let subprotocol = offered.first(where: { Self.subprotocols.contains($0.lowercased()) }) else {
            return .refuse(status: 400, reason: "the request must offer the mqtt subprotocol")
        }
        if let origin = self.field("origin"), !origins.allow(origin) {
            let shown = origin.prefix { $0.isASCII }.prefix(100)
            return .refuse(status: 403, reason: "origin \(shown) is not allowed (setting: --ws-origin)")
        }
        return .accept(response: Self.acceptance(key: key, subprotocol: subprotocol))
    }

    /// Whether the key is 16 bytes in base64: 22 digits and two padding characters.
    private static func isKey(_ key: String) -> Bool {
        let bytes = Array(key.utf8)
        guard bytes.count == 24, bytes[22] == 0x3D, bytes[23] == 0x3D else { return false }
        return bytes[..<22].allSatisfy(Self.base64Digits.contains)
    }

    // MARK: Responses

    /// The response to an accepted request, which names the selected MQTT subprotocol. [MQTT-6.0.0-4]
    private static func acceptance(key: String, subprotocol: Substring) -> String {
        """
        HTTP/1.1 101 Switching Protocols\r
        Upgrade: websocket\r
        Connection: Upgrade\r
        Sec-WebSocket-Accept: \(Self.acceptKey(key))\r
        Sec-WebSocket-Protocol: \(subprotocol)\r
        \r\n
        """
    }

    /// Computes `Sec-WebSocket-Accept`, which proves to the client that its request was read. [RFC 6455, 4.2.2]
    static func acceptKey(_ key: String) -> String {
        let digest = Insecure.SHA1.hash(data: Array((key + "258EAFA5-E914-47DA-95CA-C5AB0DC85B11").utf8))
        return Base64.encode(Array(digest))
    }

    /// The response to a refused request. After it the connection is closed.
    static func refusal(status: Int, reason: String) -> String {
        let (name, field) =
            switch status {
            case 403: ("Forbidden", "")
            case 404: ("Not Found", "")
            case 405: ("Method Not Allowed", "Allow: GET\r\n")
            case 426: ("Upgrade Required", "Upgrade: websocket\r\nSec-WebSocket-Version: 13\r\n")
            case 431: ("Request Header Fields Too Large", "")
            case 503: ("Service Unavailable", "")
            default: ("Bad Request", "")
            }
        let body = reason + "\n"
        return """
            HTTP/1.1 \(status) \(name)\r
            \(field)Connection: \(status == 426 ? "Upgrade, close" : "close")\r
            Content-Type: text/plain; charset=utf-8\r
            Content-Length: \(body.utf8.count)\r
            \r
            \(body)
            """
    }

    private static let base64Digits = Array("ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/".utf8)
}
