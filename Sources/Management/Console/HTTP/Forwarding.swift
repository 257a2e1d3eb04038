import LocalBroker
import NIOHTTP1

/// What a proxy's headers say about the original request.
struct Forwarding: Sendable {
    private let headers: HTTPHeaders

    /// Returns nil if the request has no forwarding header.
    init?(_ headers: HTTPHeaders) {
        guard ForwardingHeaders.arePresent(in: headers) else { return nil }
        self.headers = headers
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
