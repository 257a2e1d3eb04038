/// Identifies messages that repeatedly make the remote broker close the connection or report an error.
///
/// A close does not reveal its cause, and may discard acknowledgements of earlier messages. After three closes without
/// progress, all messages that were in flight are therefore sent singly. Only such a message is ever blamed.
struct PoisonSearch: Sendable {
    /// Recognizes a message on later connections. The size guards against a reused identifier.
    struct Identity: Equatable, Sendable {
        let packetID: UInt16
        let payloadBytes: Int
    }

    private static let attempts: Int = 3
    /// Refused messages tend to come in groups, so this many are still sent singly after one is found.
    private static let singlesAfterRejection: Int = 16

    private var suspect: Identity?
    private var closes: Int = 0
    private var singleCloses: Int = 0
    private var remainingSingles: Int = 0
    private var errors: [UInt16: Int] = [:]

    var sendsSingly: Bool { self.remainingSingles > 0 }

    func isPoison(_ message: Identity) -> Bool { self.singleCloses >= Self.attempts && self.suspect == message }

    mutating func onClose(oldest: Identity, unacknowledged: Int) {
        if self.suspect != oldest { self.setSuspect(oldest) }
        if self.sendsSingly {
            self.singleCloses += 1
        } else {
            self.closes += 1
            if self.closes >= Self.attempts { self.remainingSingles = unacknowledged }
        }
    }

    /// Returns whether the message has failed often enough to be rejected.
    mutating func onError(_ packetID: UInt16) -> Bool {
        let count: Int = self.errors[packetID, default: 0] + 1
        self.errors[packetID] = count
        return count >= Self.attempts
    }

    /// The remote broker accepted or refused a message.
    mutating func onAnswered(_ message: Identity) {
        if self.sendsSingly { self.remainingSingles -= 1 }
        self.forget(message)
    }

    /// The splice rejected a message without sending it.
    mutating func onRejected(_ message: Identity) {
        if self.isPoison(message) { self.remainingSingles = Self.singlesAfterRejection }
        self.forget(message)
    }

    private mutating func forget(_ message: Identity) {
        if self.suspect?.packetID == message.packetID { self.setSuspect(nil) }
        if !self.errors.isEmpty { self.errors[message.packetID] = nil }
    }

    private mutating func setSuspect(_ message: Identity?) {
        self.suspect = message
        self.closes = 0
        self.singleCloses = 0
    }
}
