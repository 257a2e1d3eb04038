/// Why a client's session has ended.
#if hasAttribute(nonexhaustive)
@nonexhaustive
#endif
public enum SessionEnding: Hashable, Sendable, CustomStringConvertible {
    /// It was to last as long as its connection.
    case disconnected
    /// Its client stayed away longer than the session was to be kept.
    case expired
    /// A client with its identifier began a new one.
    case cleanStart
    /// `Broker.deleteSession` ended it.
    case deleted

    /// Some words for a log.
    public var description: String {
        switch self {
        case .disconnected: "connection closed"
        case .expired: "expired"
        case .cleanStart: "replaced by a clean start"
        case .deleted: "deleted by the application"
        }
    }
}
