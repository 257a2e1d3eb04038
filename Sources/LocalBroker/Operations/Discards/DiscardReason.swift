/// Why a session did not get a QoS 1 or 2 message that its publisher regards as accepted.
///
/// The raw values appear in statistics and in stored alerts.
package enum DiscardReason: String, CaseIterable, Sendable {
    case queueFull = "queue_full"
    case tooLarge = "too_large"
    case userChanged = "user_changed"
    case notAuthorized = "not_authorized"
    case messageExpired = "message_expired"
    case sessionExpired = "session_expired"
    case cleanStart = "clean_start"
    case groupEnded = "group_ended"
    case deleted
    case sessionAbandoned = "session_abandoned"

    /// Whether the discard was unintended, and therefore raises an alert.
    package var isLoss: Bool { self == .queueFull || self == .tooLarge || self == .userChanged }

    package var explanation: String {
        switch self {
        case .queueFull: "the queue was full"
        case .tooLarge: "the client's maximum packet size was exceeded"
        case .userChanged: "the client logged in as a different user"
        case .notAuthorized: "the client is no longer allowed to read them"
        case .messageExpired: "they expired"
        case .sessionExpired: "the session expired"
        case .cleanStart: "the client started a new session"
        case .groupEnded: "their share group has no members left"
        case .deleted: "an operator or the application deleted them"
        case .sessionAbandoned: "the session was abandoned, and ended to make room"
        }
    }

    init(_ ending: SessionEnding) {
        switch ending {
        case .disconnected, .expired: self = .sessionExpired
        case .cleanStart: self = .cleanStart
        case .deleted: self = .deleted
        case .abandoned: self = .sessionAbandoned
        }
    }
}
