import LocalBroker
import NIOCore
import NIOHTTP1

/// The request with which the web console opens an MQTT connection.
struct ConsoleUpgradeRequest: Sendable {
    /// Browsers cannot set `Authorization` on a WebSocket, so the token is offered as a subprotocol with this prefix.
    private static let tokenPrefix: String = "dunlin."
    /// Headers that the console has already checked, or that the broker must not see.
    private static let ownFields: Set<String> = ["authorization", "cookie", "origin", "sec-websocket-protocol"]

    /// The request, with its token in the `Authorization` header.
    let request: ConsoleRequest

    /// Returns nil unless the request is `GET /mqtt`.
    init?(_ original: ConsoleRequest) {
        guard original.method == .GET, original.path == "/mqtt" else { return nil }
        var request: ConsoleRequest = original
        let offered: [Substring] = request.headers[canonicalForm: "Sec-WebSocket-Protocol"]
        if let token = offered.first(where: { $0.hasPrefix(Self.tokenPrefix) }) {
            let value: String = "Bearer \(token.dropFirst(Self.tokenPrefix.count))"
            request.headers.replaceOrAdd(name: "Authorization", value: value)
        }
        self.request = request
    }

    /// The request to send to the broker, after a PROXY header with the client's address.
    var proxied: String {
        var text: String = "PROXY UNKNOWN\r\n"
        if let host = self.request.source?.ipAddress, let port = self.request.source?.port {
            text = "PROXY \(host.contains(":") ? "TCP6" : "TCP4") \(host) \(host) \(port) \(port)\r\n"
        }
        text += "GET /mqtt HTTP/1.1\r\n"
        for (name, value) in self.request.headers where !Self.ownFields.contains(name.lowercased()) {
            text += "\(name): \(value)\r\n"
        }
        // Without this header, the broker would take a proxy that does not name its client for a direct client.
        if self.request.forwarding != nil, !self.request.headers.contains(name: TrustedProxies.header) {
            text += "\(TrustedProxies.header): unknown\r\n"
        }
        return text + "Sec-WebSocket-Protocol: mqtt\r\n\r\n"
    }
}
