import Protocol

extension ReasonCode {
    /// Whether the sender must slow down.
    var requestsThrottling: Bool {
        self == .receiveMaximumExceeded || self == .messageRateTooHigh || self == .quotaExceeded
    }

    /// Whether an acknowledgement with this code concerns the message or the ACL, so that the refusal is not temporary.
    var refusesMessage: Bool {
        self == .notAuthorized || self == .topicNameInvalid || self == .payloadFormatInvalid || self == .packetTooLarge
    }

    /// How many retry rounds must show that a later message is accepted before a message refused with this code is
    /// blamed; nil if such a message is never blamed.
    var strikesToBlame: Int? {
        if self.requestsThrottling { return self == .quotaExceeded ? 2 : nil }
        return self.refusesMessage ? 0 : 1
    }

    /// What to check if the remote broker refuses all messages with this code.
    var advice: String {
        "they stay queued; check its \(self == .notAuthorized ? "ACL" : self.requestsThrottling ? "limits" : "log")"
    }

    /// Whether a message can be the cause of a DISCONNECT with this code.
    var mayBlameMessage: Bool {
        switch self {
        case .serverBusy, .serverShuttingDown, .keepAliveTimeout, .sessionTakenOver, .administrativeAction,
            .useAnotherServer, .serverMoved, .connectionRateExceeded, .maximumConnectTime, .receiveMaximumExceeded,
            .messageRateTooHigh:
            false
        default:
            true
        }
    }

    /// The meaning of the code on an established connection, followed by its number.
    var spliceDescription: String {
        let meaning: String =
            switch self {
            case .normalDisconnection: "normal disconnection"
            case .malformedPacket: "malformed packet"
            case .protocolError: "protocol error"
            case .notAuthorized: "not authorized"
            case .serverBusy: "server busy"
            case .serverShuttingDown: "server shutting down"
            case .keepAliveTimeout: "keep-alive timeout"
            case .sessionTakenOver: "another client connected with the same client-id"
            case .topicFilterInvalid: "invalid topic filter"
            case .topicNameInvalid: "invalid topic name"
            case .packetIdentifierInUse: "packet identifier in use"
            case .receiveMaximumExceeded: "too many messages in flight"
            case .packetTooLarge: "packet too large"
            case .messageRateTooHigh: "message rate too high"
            case .quotaExceeded: "quota exceeded"
            case .administrativeAction: "administrative action"
            case .payloadFormatInvalid: "invalid payload format"
            case .retainNotSupported: "retained messages not supported"
            case .qosNotSupported: "QoS not supported"
            case .useAnotherServer, .serverMoved: "use another server"
            case .sharedSubscriptionsNotSupported: "shared subscriptions not supported"
            case .wildcardSubscriptionsNotSupported: "wildcard subscriptions not supported"
            default: "error"
            }
        return "\(meaning) (\(self))"
    }
}
