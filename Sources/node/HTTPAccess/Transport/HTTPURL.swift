import NIOCore
import Support

/// An `http` or `https` URL. Its description and errors omit the credentials and the query.
package struct HTTPURL: Hashable, Sendable, CustomStringConvertible {
    package let isEncrypted: Bool
    /// The host name or IP address, without the brackets of an IPv6 address.
    package let host: String
    package let port: Int
    package let description: String
    /// The value of the `Host` header.
    let authority: String
    /// The path and the query.
    let target: String
    /// The value of the `Authorization` header, if the URL has credentials.
    let authorization: String?

    package init(_ text: String) throws(HTTPAccessError) {
        guard text.utf8.allSatisfy({ $0 > 0x20 && $0 < 0x7F }), !text.contains("#") else {
            throw HTTPAccessError("spaces, '#' and characters outside ASCII must be percent-encoded in a URL")
        }
        guard let scheme: String = ["http://", "https://"].first(where: { text.lowercased().hasPrefix($0) }) else {
            throw HTTPAccessError("the URL must begin with http:// or https://")
        }
        let rest: Substring = text.dropFirst(scheme.count)
        var authority: Substring = rest.prefix { $0 != "/" && $0 != "?" }
        let target: Substring = rest[authority.endIndex...]
        var authorization: String?
        if let sign: String.Index = authority.lastIndex(of: "@") {
            let credentials: Substring = authority[..<sign]
            guard let bytes = PercentEncoding.decode(credentials.contains(":") ? credentials : "\(credentials):") else {
                throw HTTPAccessError("the URL's credentials have invalid percent-encoding")
            }
            authorization = "Basic \(Base64.encode(bytes))"
            authority = authority[sign...].dropFirst()
        }
        guard let place: HostPort = HostPort(argument: String(authority)),
            place.host.contains(":") == authority.hasPrefix("[")
        else { throw HTTPAccessError("the URL needs a host with an optional port from 1 to 65535") }
        self.isEncrypted = scheme == "https://"
        self.host = place.host
        self.port = place.port ?? (self.isEncrypted ? 443 : 80)
        self.authority = String(authority)
        self.target = target.hasPrefix("/") ? String(target) : "/\(target)"
        self.authorization = authorization
        let path: Substring = target.prefix { $0 != "?" }
        let user: String = authorization == nil ? "" : "***@"
        let query: String = target.contains("?") ? "?***" : ""
        // An unencoded '/' or '?' in a password makes its parts look like the host and the path.
        self.description = target.contains("@") ? "\(scheme)***" : "\(scheme)\(user)\(authority)\(path)\(query)"
    }

    /// A URL as it may be displayed. An invalid one is hidden entirely, because its secret parts cannot be located.
    package static func redacted(_ text: String) -> String {
        (try? HTTPURL(text))?.description ?? "***"
    }

    /// False if the host is an IP address that the policy excludes. Names are checked whenever they are resolved.
    package func mayBeReached(under policy: PlainHTTPPolicy) -> Bool {
        // An error means that the host is a name.
        guard !self.isEncrypted, let address = try? SocketAddress(ipAddress: self.host, port: 0) else { return true }
        return policy.allows(address)
    }
}
