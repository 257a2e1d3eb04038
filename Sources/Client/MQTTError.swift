public import Protocol

/// An error that fails an operation or stops the client.
public struct MQTTError: Error, Hashable, Sendable, CustomStringConvertible {
    /// The kind of error. Later releases may add codes.
    public struct Code: Hashable, Sendable {
        private let name: String

        private init(_ name: String) {
            self.name = name
        }

        /// A setting is invalid or conflicts with another one.
        public static let invalidConfiguration = Code("invalidConfiguration")
        /// A message, topic filter or other argument is invalid. Retrying does not help.
        public static let invalidRequest = Code("invalidRequest")
        /// The server refused the operation. The error's `reason` has the reason code.
        public static let refused = Code("refused")
        /// The client is disconnected, and the operation does not wait for a connection.
        public static let notConnected = Code("notConnected")
        /// The outgoing queue is full.
        public static let queueFull = Code("queueFull")
        /// The message expired before the server received it.
        public static let expired = Code("expired")
        /// The response did not arrive in time.
        public static let timeout = Code("timeout")
        /// The task was cancelled, or the client has stopped.
        public static let ended = Code("ended")
    }

    /// The kind of error.
    public let code: Code
    /// The MQTT reason code, if there is one.
    public let reason: ReasonCode?
    /// A description of the problem and, if known, its remedy.
    public let description: String

    package init(_ code: Code, _ description: String, reason: ReasonCode? = nil) {
        self.code = code
        self.description = description
        self.reason = reason
    }
}

extension MQTTError {
    static let ended = MQTTError(.ended, "the client has stopped")
    static let cancelled = MQTTError(.ended, "the task was cancelled")
    static let notConnected = MQTTError(.notConnected, "not connected to a server")

    /// The error for unsubscribing from a filter that has a reader.
    static func inUse(_ filter: String) -> MQTTError {
        MQTTError(.invalidRequest, "cannot unsubscribe from \(filter) until its subscribe closure has returned")
    }

    /// The error for an operation that the server refused.
    static func refused(_ what: String, _ reason: ReasonCode, _ text: String?) -> MQTTError {
        let detail = text.map { ": \($0)" } ?? ""
        return MQTTError(
            .refused,
            "the server refused \(what) with reason code \(reason) (\(reason.meaning))\(detail)",
            reason: reason
        )
    }
}
