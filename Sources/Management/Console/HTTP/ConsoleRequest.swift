import NIOCore
import NIOHTTP1

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

/// The parts of an HTTP request on which the response depends.
struct ConsoleRequest: Sendable {
    var method: HTTPMethod
    /// The percent-decoded path.
    var path: String
    /// The query parameters in request order. A parameter without a value has an empty string.
    var query: [(name: String, value: String)]
    var headers: HTTPHeaders
    var source: SocketAddress?
    var body: [UInt8]
    /// Whether the request arrived over HTTPS.
    var isSecure = false
    /// The port on which the request arrived.
    var localPort: Int?
    /// The path and query as the client sent them.
    var uri: String

    /// Nil if the URL is invalid or the host is ambiguous.
    init?(_ received: HTTPRequestHead, from source: SocketAddress?, body: [UInt8] = []) {
        guard received.headers["Host"].count <= 1, let head = Self.inOriginForm(received),
            var parts = URLComponents(string: head.uri), parts.host == nil, parts.path.hasPrefix("/")
        else {
            return nil
        }
        // Forms and most libraries encode a space as a plus sign.
        parts.percentEncodedQuery = parts.percentEncodedQuery?.replacing("+", with: "%20")
        self.method = head.method
        self.path = parts.path
        self.query = parts.queryItems?.map { ($0.name, $0.value ?? "") } ?? []
        self.headers = head.headers
        self.source = source
        self.body = body
        self.uri = head.uri
    }

    /// Moves the host of an absolute URL into the `Host` header. Returns nil if that host is invalid. [RFC 9112, 3.2.2]
    private static func inOriginForm(_ received: HTTPRequestHead) -> HTTPRequestHead? {
        let schemes: [String] = ["http://", "https://"]
        guard let scheme = schemes.first(where: { received.uri.lowercased().hasPrefix($0) }) else { return received }
        let rest: Substring = received.uri.dropFirst(scheme.count)
        let host: Substring = rest.prefix { $0 != "/" && $0 != "?" }
        guard !host.isEmpty, !host.contains("@") else { return nil }
        let target: Substring = rest[host.endIndex...]
        var head: HTTPRequestHead = received
        head.uri = target.hasPrefix("/") ? String(target) : "/\(target)"
        head.headers.replaceOrAdd(name: "Host", value: String(host))
        return head
    }

    /// Nil unless the request came through a proxy that says so.
    var forwarding: Forwarding? { Forwarding(self.headers) }

    func has(_ name: String) -> Bool { self.query.contains { $0.name == name } }

    /// The token in the `Authorization` header; nil if there is none.
    var bearerToken: Substring? {
        let words = self.headers.first(name: "Authorization")?.split(separator: " ") ?? []
        return words.count == 2 && words[0].lowercased() == "bearer" ? words[1] : nil
    }

    /// The web console asks for the status in a header, because browsers report every status of 400 or more as an
    /// error, even if it only means that a client no longer exists.
    var wantsStatusInHeader: Bool { self.headers.first(name: "Dunlin-Status") == "header" }

    /// Whether the client asks for server-sent events instead of a list.
    var wantsStream: Bool { self.headers["Accept"].contains { $0.contains("text/event-stream") } }
}
