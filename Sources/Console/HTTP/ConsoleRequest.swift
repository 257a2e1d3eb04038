import NIOCore
import NIOHTTP1

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

/// A request, as far as answers depend on it.
struct ConsoleRequest: Sendable {
    var method: HTTPMethod
    /// Without percent signs.
    var path: String
    /// In their order. One without a value has an empty one.
    var query: [(name: String, value: String)]
    var headers: HTTPHeaders
    var source: SocketAddress?
    var body: [UInt8]
    /// It has come by HTTPS.
    var isSecure = false
    /// As it was asked for, with its query.
    var uri: String

    /// Nil if the address cannot be read.
    init?(_ head: HTTPRequestHead, from source: SocketAddress?, body: [UInt8] = []) {
        guard var parts = URLComponents(string: head.uri), parts.host == nil, parts.path.hasPrefix("/") else {
            return nil
        }
        // As forms and most libraries write a space.
        parts.percentEncodedQuery = parts.percentEncodedQuery?.replacing("+", with: "%20")
        self.method = head.method
        self.path = parts.path
        self.query = parts.queryItems?.map { ($0.name, $0.value ?? "") } ?? []
        self.headers = head.headers
        self.source = source
        self.body = body
        self.uri = head.uri
    }

    func has(_ name: String) -> Bool { self.query.contains { $0.name == name } }

    /// Nil if there is none.
    var bearerToken: Substring? {
        let words = self.headers.first(name: "Authorization")?.split(separator: " ") ?? []
        return words.count == 2 && words[0].lowercased() == "bearer" ? words[1] : nil
    }

    /// The page asks so: browsers report each status of 400 or more as an error, also one that only says that a client has gone.
    var wantsStatusInHeader: Bool { self.headers.first(name: "Dunlin-Status") == "header" }

    /// The client wants to hear what happens from now on, in place of a list.
    var wantsStream: Bool { self.headers["Accept"].contains { $0.contains("text/event-stream") } }
}
