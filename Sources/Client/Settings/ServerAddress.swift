import Support

/// The address and transport of a server.
///
/// | text | means |
/// |---|---|
/// | `gateway-1`, `mqtt://gateway-1:1883` | TCP; port 1883 if there is none |
/// | `mqtts://gateway-1` | TLS; port 8883 |
/// | `ws://gateway-1:8083/mqtt`, `wss://…` | WebSocket; port 80 or 443, path `/mqtt` |
/// | `unix:/run/dunlin/mqtt.sock` | a Unix socket |
public struct ServerAddress: Hashable, Sendable, CustomStringConvertible, ExpressibleByStringLiteral {
    /// The transport that carries MQTT.
    public enum Transport: Hashable, Sendable {
        case tcp
        case tls
        case webSocket
        case secureWebSocket
        case unixSocket
    }

    public var transport: Transport
    /// The host name or IP address. It is empty for a Unix socket.
    public var host: String
    public var port: Int
    /// The path of the WebSocket request or the Unix socket.
    public var path: String
    /// The name expected in the certificate of an advertised server: that of the server that advertised it.
    var certificateName: String?

    public init(_ transport: Transport, host: String = "", port: Int? = nil, path: String? = nil) {
        self.transport = transport
        self.host = host
        self.port = port ?? Self.port(of: transport)
        self.path = path ?? (transport == .webSocket || transport == .secureWebSocket ? "/mqtt" : "")
    }

    /// Parses a URL or host name.
    ///
    /// - Throws: ``MQTTError`` if the address is invalid.
    public init(_ text: String) throws(MQTTError) {
        if text.hasPrefix("unix:") {
            let path = text.dropFirst(text.hasPrefix("unix://") ? 7 : 5)
            guard path.first == "/" else {
                throw Self.invalid(text, "a Unix socket needs an absolute path, such as unix:/run/mqtt.sock")
            }
            self.init(.unixSocket, path: String(path))
            return
        }
        var rest = Substring(text)
        var transport = Transport.tcp
        if let end = text.firstRange(of: "://") {
            guard let named = Self.transport(named: text[..<end.lowerBound].lowercased()) else {
                throw Self.invalid(text, "the scheme must be mqtt://, mqtts://, ws://, wss:// or unix:")
            }
            transport = named
            rest = text[end.upperBound...]
        }
        let hasPath = transport == .webSocket || transport == .secureWebSocket
        let slash = rest.firstIndex(of: "/") ?? rest.endIndex
        let path = String(rest[slash...])
        guard let endpoint = HostPort(argument: String(rest[..<slash])) else {
            throw Self.invalid(text, "expected \(HostPort.valid)")
        }
        guard hasPath || path.isEmpty || path == "/" else {
            throw Self.invalid(text, "only ws:// and wss:// addresses can have a path")
        }
        self.init(transport, host: endpoint.host, port: endpoint.port, path: hasPath && path.count > 1 ? path : nil)
    }

    /// Parses a string literal, and traps if it is invalid. Use `init(_:)` for input at run time.
    public init(stringLiteral text: String) {
        do throws(MQTTError) {
            try self.init(text)
        } catch {
            preconditionFailure(error.description)
        }
    }

    private static func invalid(_ text: String, _ why: String) -> MQTTError {
        MQTTError(.invalidConfiguration, "\(text) is not a valid server address: \(why)")
    }

    private static func transport(named scheme: String) -> Transport? {
        switch scheme {
        case "mqtt", "tcp": .tcp
        case "mqtts", "ssl", "tls": .tls
        case "ws": .webSocket
        case "wss": .secureWebSocket
        default: nil
        }
    }

    private static func port(of transport: Transport) -> Int {
        switch transport {
        case .tcp: 1883
        case .tls: 8883
        case .webSocket: 80
        case .secureWebSocket: 443
        case .unixSocket: 0
        }
    }

    package var isEncrypted: Bool { self.transport == .tls || self.transport == .secureWebSocket }

    /// The address as text, including its port.
    public var description: String {
        let endpoint = "\(self.host.contains(":") ? "[\(self.host)]" : self.host):\(self.port)"
        return switch self.transport {
        case .tcp: "mqtt://\(endpoint)"
        case .tls: "mqtts://\(endpoint)"
        case .webSocket: "ws://\(endpoint)\(self.path)"
        case .secureWebSocket: "wss://\(endpoint)\(self.path)"
        case .unixSocket: "unix:\(self.path)"
        }
    }
}
