import NIOCore
import Support

/// Which web pages may open a WebSocket here.
///
/// A browser lets any page open a WebSocket to any address that it can reach. If clients are trusted because they are
/// on the local network, any page that a user on that network visits would be trusted too.
enum WebSocketOrigins: Equatable {
    case any
    /// Allows apps, and pages on this host, on a private address, or under a name that exists only in local networks.
    /// Any other name proves nothing, even the broker's own, because a name's owner can point it at any address.
    case ownNetwork
    case listed([String])

    /// Derives the allowed origins from a listener's configuration.
    init(_ listener: BrokerConfiguration.Listener, of broker: BrokerConfiguration) {
        if let allowed = listener.webSocket?.allowedOrigins {
            self = .listed(allowed)
        } else {
            self = broker.trustsAddresses(on: listener) ? .ownNetwork : .any
        }
    }

    /// Whether a page with this origin may connect (RFC 6454, section 7).
    func allow(_ origin: String) -> Bool {
        let origin = Self.normal(origin)
        switch self {
        case .any: return true
        case .listed(let allowed): return allowed.contains { Self.normal($0) == origin }
        case .ownNetwork:
            if Self.isApp(origin) { return true }
            guard let host = Self.host(of: origin) else { return false }
            if LocalName.matches(host) { return true }
            // A host that does not parse as an IP address is a public name, and is refused.
            return AddressRule.isPrivate(try? SocketAddress(ipAddress: host, port: 0))
        }
    }

    /// An origin as browsers write it: in lower case, without a slash or path at the end, and without the scheme's
    /// default port.
    private static func normal(_ origin: String) -> String {
        var text = origin.lowercased()[...]
        if let rest = Self.parts(text)?.rest { text = text[..<(rest.firstIndex(of: "/") ?? text.endIndex)] }
        for (scheme, port) in [("http://", ":80"), ("https://", ":443")]
        where text.hasPrefix(scheme) && text.hasSuffix(port) {
            text.removeLast(port.count)
        }
        return String(text)
    }

    /// The parts of an origin before and after `://`; nil if it has no `://`.
    private static func parts(_ origin: Substring) -> (scheme: Substring, rest: Substring)? {
        guard let end = origin.firstIndex(of: ":"), origin[end...].hasPrefix("://") else { return nil }
        return (origin[..<end], origin[end...].dropFirst(3))
    }

    /// Schemes under which browsers show untrusted pages or files.
    private static let pageSchemes: Set<Substring> = [
        "http", "https", "ws", "wss", "ftp", "file", "content", "filesystem", "blob", "data", "ipfs", "ipns",
    ]

    /// Whether the page belongs to an installed app. These have schemes of their own, such as `capacitor://localhost`,
    /// which a browser never gives to a page from the internet.
    private static func isApp(_ origin: String) -> Bool {
        guard let scheme = Self.parts(origin[...])?.scheme, !scheme.isEmpty else { return false }
        // These are the characters that a URI scheme may contain. [RFC 3986, 3.1]
        let isScheme = scheme.utf8.allSatisfy { byte in
            byte == UInt8(ascii: "+") || byte == UInt8(ascii: ".")
                || (LocalName.isLetter(byte) && byte != UInt8(ascii: "_"))
        }
        return isScheme && !Self.pageSchemes.contains(scheme)
    }

    /// The host of `scheme://host:port`, in lower case. An IPv6 address comes without its brackets.
    private static func host(of origin: String) -> String? {
        guard let scheme = ["http://", "https://"].first(where: { origin.hasPrefix($0) }) else { return nil }
        let rest = origin.dropFirst(scheme.count)
        let isBracketed = rest.first == "["
        let end = isBracketed ? rest.firstIndex(of: "]").map(rest.index(after:)) : rest.firstIndex(of: ":")
        if isBracketed, end == nil { return nil }
        let (host, port) = (rest[..<(end ?? rest.endIndex)], rest[(end ?? rest.endIndex)...])
        guard port.isEmpty || (port.first == ":" && UInt16(port.dropFirst()) != nil) else { return nil }
        return String(isBracketed ? host.dropFirst().dropLast() : host)
    }
}

extension BrokerConfiguration {
    /// Whether the listener serves clients without credentials because of their address.
    fileprivate func trustsAddresses(on listener: Listener) -> Bool {
        if listener.tls?.clientCertificates == .required { return false }
        switch listener.anonymous {
        case .privateAddresses: return true
        case .everyone, .nobody: return false
        case nil: return !self.access.checksCredentials(with: listener.passwordFile) && !self.allowsPublicAddresses
        }
    }
}
