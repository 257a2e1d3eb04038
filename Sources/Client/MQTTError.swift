public import Protocol

/// Why a client cannot do what it was asked to, or why it has ended.
public struct MQTTError: Error, Hashable, Sendable, CustomStringConvertible {
    /// The kinds of errors. There may be more in later releases.
    public struct Code: Hashable, Sendable {
        private let name: String

        private init(_ name: String) {
            self.name = name
        }

        /// A setting is wrong, or contradicts another one.
        public static let invalidConfiguration = Code("invalidConfiguration")
        /// A message, a topic filter or the like cannot be sent as it is. Trying again does not help.
        public static let invalidRequest = Code("invalidRequest")
        /// The server refuses; `reason` says why.
        public static let refused = Code("refused")
        /// There is no connection, and what was asked for does not wait for one.
        public static let notConnected = Code("notConnected")
        /// Too many messages wait already.
        public static let queueFull = Code("queueFull")
        /// The message has expired before the server had it.
        public static let expired = Code("expired")
        /// No answer came in time.
        public static let timeout = Code("timeout")
        /// The task was cancelled, or the client has ended.
        public static let ended = Code("ended")
    }

    public let code: Code
    /// What the server said; nil if it said nothing.
    public let reason: ReasonCode?
    /// A sentence that says what is wrong and, where that is known, what to do.
    public let description: String

    init(_ code: Code, _ description: String, reason: ReasonCode? = nil) {
        self.code = code
        self.description = description
        self.reason = reason
    }
}

extension MQTTError {
    static let ended = MQTTError(.ended, "the client has stopped")
    static let cancelled = MQTTError(.ended, "the task was cancelled")
    static let notConnected = MQTTError(.notConnected, "not connected to a server")

    /// What the server refused, and why.
    static func refused(_ what: String, _ reason: ReasonCode, _ text: String?) -> MQTTError {
        let said = text.map { ": \($0)" } ?? ""
        return MQTTError(
            .refused,
            "the server refused \(what) with reason code \(reason) (\(reason.meaning))\(said)",
            reason: reason
        )
    }
}
