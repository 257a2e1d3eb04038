/// Why a client's session has ended.
#if hasAttribute(nonexhaustive)
@nonexhaustive
#endif
public enum SessionEnding: Hashable, Sendable, CustomStringConvertible {
    /// The connection closed, and the session was not persistent.
    case disconnected
    /// The client was offline for longer than the session expiry interval.
    case expired
    /// A client with the same identifier started a new session.
    case cleanStart
    /// The session was deleted, as by `Broker.deleteSession(_:)`.
    case deleted
    /// The client had been offline for more than 30 days, and another client needed the room.
    case abandoned

    /// A short description for logs.
    public var description: String {
        switch self {
        case .disconnected: "connection closed"
        case .expired: "expired"
        case .cleanStart: "replaced by a clean start"
        case .deleted: "deleted by the application"
        case .abandoned: "abandoned, and ended to make room"
        }
    }
}
