package import DunlinClient
package import Protocol
import Support

/// Why an attempt did not lead to an accepted connection.
package enum AttemptFailure: Equatable, Sendable {
    /// A password, certificate or key could not be loaded.
    case file(BridgeConfigurationError)
    case transport(String, TransportAttempt.Layer)
    /// The remote closed the connection after CONNECT, without a response.
    case closed
    case timedOut
    case refused(ConnAck)
    /// The response to CONNECT was not a valid CONNACK.
    case invalidResponse

    /// Whether the remote may have accepted CONNECT, and created a session, without the bridge learning of it.
    package var mayHaveConnected: Bool {
        switch self {
        case .closed, .timedOut: true
        case .file, .transport, .refused, .invalidResponse: false
        }
    }

    /// Whether the failure is likely to last until an operator corrects a login or a certificate.
    package var isRefusal: Bool {
        switch self {
        case .refused(let connAck):
            [.badUserNameOrPassword, .notAuthorized, .banned, .badAuthenticationMethod, .clientIdentifierNotValid]
                .contains(connAck.reason)
        case .transport(let text, .tls): ["alert", "verify failed", "is not valid for"].contains { text.contains($0) }
        case .file, .transport, .closed, .timedOut, .invalidResponse: false
        }
    }

    /// Whether the attempt reached the remote broker, in which case another node would have failed too.
    func hasReached(_ server: ServerAddress) -> Bool {
        switch self {
        case .file, .transport: false
        // A proxy can accept a TCP connection on its own, so only a TLS handshake proves that the broker was reached.
        case .closed, .timedOut: server.isEncrypted
        case .refused, .invalidResponse: true
        }
    }

    /// The problem in plain words, with the settings to check.
    package func text(for server: ServerAddress, _ configuration: BridgeConfiguration) -> String {
        switch self {
        case .file(let error):
            return "\(error.key): \(error.problem)"
        case .transport(let text, .socket) where configuration.proxy != nil:
            return "\(text); check the address in proxy and the network"
        case .transport(let text, .proxy):
            return "\(text); check proxy, and that it allows the address in 'to'"
        case .transport(let text, .proxyAuthentication):
            return "\(text); check proxy-user and its password"
        case .transport(let text, .socket):
            return
                "\(text); check the address in 'to'\(configuration.bindAddress == nil ? "" : ", bind") and the network"
        case .transport(let text, .tls):
            return "\(text); \(Self.tlsAdvice(text))"
        case .transport(let text, .webSocket):
            return text.contains("WebSocket upgrade") ? text : "\(text); check the scheme, port and path in 'to'"
        case .closed:
            let advice: String =
                server.isEncrypted
                ? "tls-cert, client-id and the remote's access policy"
                : "the network, and whether the port requires TLS"
            return "the remote broker closed the connection without answering CONNECT; check \(advice)"
        case .timedOut:
            return "timed out waiting for CONNACK; check the port in 'to' and the network"
        case .invalidResponse:
            return "the server did not answer with a valid MQTT CONNACK; check the scheme and port in 'to'"
        case .refused(let connAck):
            let (problem, advice) = Self.explain(connAck.reason, hasWill: configuration.stateTopic != nil)
            let detail: String = connAck.properties.reasonString.map { ": \($0.logged)" } ?? ""
            return "the remote broker refused the connection: \(problem) (\(connAck.reason)\(detail)); check \(advice)"
        }
    }

    /// The advice for a TLS error. It is chosen by searching the error's text, because BoringSSL's reasons are
    /// available only as text.
    private static func tlsAdvice(_ text: String) -> String {
        if text.contains("is not valid for") { return "check the host name in 'to', or set tls-name" }
        if text.contains("verify failed") {
            return "the remote's certificate is untrusted or expired; check tls-ca and this machine's clock"
        }
        if text.contains("application protocol") { return "check alpn" }
        if text.contains("alert") {
            return "the remote may require another client certificate; check tls-cert and tls-key"
        }
        return "check the network, and that the port in 'to' uses TLS"
    }

    private static func explain(_ reason: ReasonCode, hasWill: Bool) -> (problem: String, advice: String) {
        switch reason {
        case .unsupportedProtocolVersion: ("unsupported MQTT version", "version")
        case .clientIdentifierNotValid: ("invalid client ID", "client-id")
        case .badUserNameOrPassword: ("wrong user name or password", "user and password")
        case .notAuthorized, .badAuthenticationMethod:
            ("not authorized", "user, password and tls-cert\(hasWill ? ", and the permission for state-topic" : "")")
        case .banned: ("this client is banned", "the remote's bans")
        case .serverUnavailable, .serverBusy: ("it is busy or unavailable", "the remote's log")
        case .quotaExceeded, .connectionRateExceeded: ("a quota is exceeded", "the remote's limits")
        case .topicNameInvalid, .retainNotSupported, .qosNotSupported: ("it does not accept the will", "state-topic")
        case .useAnotherServer, .serverMoved: ("it redirects to another server", "the address in 'to'")
        default: ("it reported an error", "version and the remote's log")
        }
    }
}
