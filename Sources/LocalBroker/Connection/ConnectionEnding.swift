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
        case .goodbye(let reason): "by the client, \(reason) \(reason.words)"
        case .ended(let reason): "by the broker, \(reason) \(reason.words)"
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

extension ReasonCode {
    /// What the reason code says in DISCONNECT. (MQTT 5, section 3.14.2.1)
    fileprivate var words: String {
        switch self {
        case .normalDisconnection: "normal disconnection"
        case .disconnectWithWillMessage: "disconnect with will message"
        case .unspecifiedError: "unspecified error"
        case .malformedPacket: "malformed packet"
        case .protocolError: "protocol error"
        case .implementationSpecificError: "implementation specific error"
        case .notAuthorized: "not authorized"
        case .serverBusy: "server busy"
        case .serverShuttingDown: "server shutting down"
        case .keepAliveTimeout: "keep alive timeout"
        case .sessionTakenOver: "session taken over"
        case .topicFilterInvalid: "topic filter invalid"
        case .topicNameInvalid: "topic name invalid"
        case .receiveMaximumExceeded: "receive maximum exceeded"
        case .topicAliasInvalid: "topic alias invalid"
        case .packetTooLarge: "packet too large"
        case .messageRateTooHigh: "message rate too high"
        case .quotaExceeded: "quota exceeded"
        case .administrativeAction: "administrative action"
        case .payloadFormatInvalid: "payload format invalid"
        case .useAnotherServer: "use another server"
        case .serverMoved: "server moved"
        default: "other reason"
        }
    }
}
