import NIOCore

/// Identifies messages that repeatedly make the remote broker close the connection or report an error.
///
/// A close does not reveal its cause, and may discard acknowledgements of earlier messages. After three closes without
/// progress, all messages that were in flight are therefore sent singly. Only such a message is ever blamed.
///
/// A poor link, or a second client with the same identifier, also closes connections. Before the last trial, the
/// connection must therefore stay open without the message for much longer than the earlier trials lasted.
struct PoisonSearch: Sendable {
    /// Recognizes a message on later connections. The size guards against a reused identifier.
    struct Identity: Equatable, Sendable {
        let packetID: UInt16
        let payloadBytes: Int
    }

    private static let attempts: Int = 3
    /// Refused messages tend to come in groups, so this many are still sent singly after one is found.
    private static let singlesAfterRejection: Int = 16
    private static let consecutiveRejectionsMax: Int = 32
    private static let longestWait: TimeAmount = .minutes(10)
    /// A close within this time may be a reaction to the message, however short the earlier trials were.
    private static let reactionTime: TimeAmount = .seconds(10)

    private var suspect: Identity?
    private var closes: Int = 0
    private var singleCloses: Int = 0
    private var remainingSingles: Int = 0
    private var errors: [UInt16: Int] = [:]
    private var trialStart: NIODeadline = .distantPast
    private var longestTrial: TimeAmount = .zero
    /// The wait before the suspect's last trial, once it has begun.
    private var wait: TimeAmount?
    /// Messages blamed since the remote broker last accepted one.
    private var consecutiveRejections: Int = 0

    var sendsSingly: Bool { self.remainingSingles > 0 }
    var blamesRemote: Bool { self.consecutiveRejections >= Self.consecutiveRejectionsMax }

    func isPoison(_ message: Identity) -> Bool { self.singleCloses >= Self.attempts && self.suspect == message }

    /// If the last trial ended without a verdict, the earlier closes prove nothing either.
    mutating func onConnected() {
        if self.wait != nil && self.singleCloses < Self.attempts { self.setSuspect(nil) }
    }

    /// A message is next to be sent singly. Returns when to send the ping that precedes it.
    mutating func beginTrial(of message: Identity, now: NIODeadline) -> NIODeadline {
        self.trialStart = now
        if self.suspect == message && self.singleCloses == Self.attempts - 1 {
            let wait: TimeAmount = min(self.longestTrial * 4, Self.longestWait)
            self.wait = wait
            self.trialStart = now + wait
        }
        return self.trialStart
    }

    mutating func onClose(oldest: Identity, unacknowledged: Int, now: NIODeadline) {
        if self.suspect != oldest { self.setSuspect(oldest) }
        if self.sendsSingly {
            let duration: TimeAmount = now - self.trialStart
            if let wait = self.wait, duration > max(wait, Self.reactionTime) { return }
            self.longestTrial = max(self.longestTrial, duration)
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
        guard count >= Self.attempts else { return false }
        self.consecutiveRejections += 1
        return true
    }

    mutating func onAccepted() {
        self.consecutiveRejections = 0
    }

    /// The remote broker accepted or refused a message.
    mutating func onAnswered(_ message: Identity) {
        if self.sendsSingly { self.remainingSingles -= 1 }
        self.forget(message)
    }

    /// The splice rejected a message without sending it.
    mutating func onRejected(_ message: Identity) {
        if self.isPoison(message) {
            self.remainingSingles = Self.singlesAfterRejection
            self.consecutiveRejections += 1
        }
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
        self.longestTrial = .zero
        self.wait = nil
    }
}
