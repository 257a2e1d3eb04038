import NIOCore
public import Protocol
import Support

/// Why a client's connection ended.
#if hasAttribute(nonexhaustive)
@nonexhaustive
#endif
public enum ConnectionEnding: Hashable, Sendable, CustomStringConvertible {
    /// The client or the network closed the connection without a DISCONNECT.
    case lost
    /// The client sent DISCONNECT. Its will was published unless the reason is `normalDisconnection`. An MQTT 3
    /// client's reason is always `normalDisconnection`.
    case goodbye(ReasonCode)
    /// The broker closed the connection, and sent this reason to an MQTT 5 client. It is `keepAliveTimeout` if the keep
    /// alive expired, `sessionTakenOver` if the client has connected again, `notAuthorized` if it has lost the
    /// permission to be connected, `administrativeAction` or another reason that the application passed to
    /// `Broker.disconnect`, or the code of the client's protocol error.
    case ended(ReasonCode)
    /// The client violated the TLS or WebSocket protocol.
    case broken

    /// The reason in words, for a log.
    public var description: String {
        switch self {
        case .lost: "connection lost without DISCONNECT"
        case .goodbye(let reason): "by the client, \(reason) \(reason.meaning)"
        case .ended(let reason): "by the broker, \(reason) \(reason.meaning)"
        case .broken: "by the broker, after a TLS or WebSocket error"
        }
    }
}

/// Who requests a session. In most cases it is the session's client, which has reconnected.
enum SessionRequester: Sendable, CustomStringConvertible {
    /// The client has connected to this node, from this address.
    case client(SocketAddress?)
    /// The node with this name claims the session.
    case node(String)
    /// The session had already migrated to another node, and the local one is a promoted replica's obsolete copy.
    case earlier
    /// No client has connected. The application requests an action on the session.
    case application(ClientAction)

    var description: String {
        switch self {
        case .client(let address): "from \(address?.plainDescription ?? "an unknown address")"
        case .node(let name): "to node \(name.nodeDisplayName.logged)"
        case .earlier: "to another node"
        case .application: "nowhere"
        }
    }
}
