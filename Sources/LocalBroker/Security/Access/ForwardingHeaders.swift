package import NIOHTTP1

/// The headers by which a proxy reveals itself. Any client can send them, so they never prove an identity.
package enum ForwardingHeaders {
    private static let names: Set<String> = [
        "via", "cdn-loop", "front-end-https", "x-scheme", "x-url-scheme", "x-host",
    ]
    private static let prefixes: [String] = ["x-real-", "x-original-", "x-remote-", "x-envoy-", "cf-", "tailscale-"]
    /// The suffixes of headers such as `True-Client-IP` and `X-Azure-ClientIP`.
    private static let suffixes: [String] = ["-ip", "-clientip"]

    package static func arePresent(in headers: HTTPHeaders) -> Bool {
        headers.contains { Self.includes($0.name.lowercased()) }
    }

    private static func includes(_ name: String) -> Bool {
        if Self.names.contains(name) || name.contains("forwarded") { return true }
        return Self.prefixes.contains(where: { name.hasPrefix($0) })
            || Self.suffixes.contains(where: { name.hasSuffix($0) })
    }
}
