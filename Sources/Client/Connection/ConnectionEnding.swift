import NIOCore
import Protocol

/// How a connection has ended, or an attempt to make one.
struct ConnectionEnding: Sendable {
    /// How long the server has served the client, in seconds; nil if it never did.
    var servedSeconds: Double?
    /// What the server said.
    var reason: ReasonCode?
    /// For people.
    var text: String
    /// Other servers that were named.
    var reference: String?
    /// Other members of the server's cluster, as it has told.
    var members: [ServerAddress] = []
    /// The client itself has said goodbye.
    var isWanted = false
    /// The server does not know this version of MQTT.
    var isVersionUnknown = false
    /// The address that accepted the TCP connection, if any.
    var address: SocketAddress?

    static var wanted: ConnectionEnding {
        var ending: ConnectionEnding = ConnectionEnding("the client disconnected")
        ending.isWanted = true
        return ending
    }

    init(_ text: String, reason: ReasonCode? = nil) {
        self.text = text
        self.reason = reason
    }
}

extension ReasonCode {
    /// Whether no further attempt of the same client can change it.
    var isFinalForClients: Bool {
        switch self {
        case .unsupportedProtocolVersion, .clientIdentifierNotValid, .badUserNameOrPassword, .notAuthorized, .banned,
            .badAuthenticationMethod, .sessionTakenOver:
            true
        default: false
        }
    }
}
