import NIOCore
public import Protocol
import Support

/// Why a client's connection ended.
#if hasAttribute(nonexhaustive)
@nonexhaustive
#endif
public enum ConnectionEnding: Hashable, Sendable, CustomStringConvertible {
    /// Without a DISCONNECT: by the client or by the network.
    case lost
    /// The client sent DISCONNECT. Its will was published unless the reason is `normalDisconnection`, which is also
    /// that of every client of MQTT 3.
    case goodbye(ReasonCode)
    /// The broker ended it, and told an MQTT 5 client this reason: `keepAliveTimeout` after too long a silence,
    /// `sessionTakenOver` if the client has connected again, `notAuthorized` if it has lost the right to be connected,
    /// `administrativeAction` or what else the application says to `Broker.disconnect`; or the rule of MQTT that the
    /// client broke.
    case ended(ReasonCode)
    /// The client broke the rules of TLS or WebSocket.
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

/// Who asks for a session: in most cases its client, which has connected again.
enum Newcomer: Sendable, CustomStringConvertible {
    /// To this node, from this address.
    case client(SocketAddress?)
    /// To the node of this name.
    case node(String)
    /// To another node, which has the session already: the one here is a stand-in's copy of it.
    case earlier
    /// Nobody has connected: the application wants something done with the session.
    case application(ClientOrder)

    var description: String {
        switch self {
        case .client(let address): "from \(address?.plainDescription ?? "an unknown address")"
        case .node(let name): "to node \(name.nodeDisplayName.logged)"
        case .earlier: "to another node"
        case .application: "nowhere"
        }
    }
}
