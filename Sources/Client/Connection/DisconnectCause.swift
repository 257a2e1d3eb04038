import NIOCore
import Protocol

/// How a connection or a connection attempt ended.
struct DisconnectCause: Sendable {
    /// How long the accepted connection lasted, in seconds; nil if it was never accepted.
    var servedSeconds: Double?
    var reason: ReasonCode?
    /// The description for logs and errors.
    var text: String
    /// The Server Reference, if the server redirected the client.
    var reference: String?
    /// The other cluster members that the server advertised.
    var members: [ServerAddress] = []
    /// The client itself ended the connection.
    var isWanted = false
    /// The server does not support this version of MQTT.
    var isVersionUnknown = false
    /// The address that accepted the TCP connection, if any.
    var address: SocketAddress?

    static var wanted: DisconnectCause {
        var ending: DisconnectCause = DisconnectCause("the client disconnected")
        ending.isWanted = true
        return ending
    }

    init(_ text: String, reason: ReasonCode? = nil) {
        self.text = text
        self.reason = reason
    }
}

extension ReasonCode {
    /// Whether retrying with the same settings is pointless.
    var isFinalForClients: Bool {
        switch self {
        case .unsupportedProtocolVersion, .clientIdentifierNotValid, .badUserNameOrPassword, .notAuthorized, .banned,
            .badAuthenticationMethod, .sessionTakenOver:
            true
        default: false
        }
    }
}
