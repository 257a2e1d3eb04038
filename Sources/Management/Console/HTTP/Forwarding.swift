import NIOHTTP1

/// What a proxy's headers say about the original request. Any client can send them, so they never prove an identity.
struct Forwarding: Sendable {
    private static let names: Set<String> = [
        "via", "cdn-loop", "front-end-https", "x-scheme", "x-url-scheme", "x-host",
    ]
    private static let prefixes: [String] = ["x-real-", "x-original-", "x-remote-", "x-envoy-", "cf-", "tailscale-"]
    /// The suffixes of headers such as `True-Client-IP` and `X-Azure-ClientIP`.
    private static let suffixes: [String] = ["-ip", "-clientip"]

    private let headers: HTTPHeaders

    /// Returns nil if the request has no forwarding header.
    init?(_ headers: HTTPHeaders) {
        guard headers.contains(where: { Self.isForwardingHeader($0.name.lowercased()) }) else { return nil }
        self.headers = headers
    }

    private static func isForwardingHeader(_ name: String) -> Bool {
        if Self.names.contains(name) || name.contains("forwarded") { return true }
        return Self.prefixes.contains(where: { name.hasPrefix($0) })
            || Self.suffixes.contains(where: { name.hasSuffix($0) })
    }

    /// Whether the proxy reports that its client did not use TLS.
    var isPlaintext: Bool {
        let scheme: String? = self.value(of: "proto")
        return scheme == "http" || scheme == "ws"
    }

    /// The `Host` header that the proxy received, if it reports one.
    var host: String? { self.value(of: "host") }

    /// A parameter of `Forwarded` (RFC 7239) or its `X-Forwarded-` equivalent, in lowercase. In a chain of proxies, the first
    /// element describes the client.
    private func value(of parameter: String) -> String? {
        let element: String = self.headers[canonicalForm: "Forwarded"].first?.lowercased() ?? ""
        let unquoted: String = element.filter { $0 != "\"" && $0 != " " }
        for pair in unquoted.split(separator: ";") where pair.hasPrefix("\(parameter)=") {
            return String(pair.dropFirst(parameter.count + 1))
        }
        return self.headers[canonicalForm: "X-Forwarded-\(parameter)"].first?.lowercased()
    }
}
