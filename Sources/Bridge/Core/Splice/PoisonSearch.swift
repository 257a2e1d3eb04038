import NIOCore

/// Identifies messages that repeatedly make the remote broker close the connection, or that it never acknowledges.
///
/// A closed connection does not reveal its cause, and may discard acknowledgements of earlier messages. After three
/// closes without progress, all messages that were in flight are therefore sent one at a time. Each such attempt is a
/// *trial*, and only a message that was sent alone is ever blamed for a close.
///
/// A service that is over its quota closes the connection on every message. Before the last trial, the suspected
/// message is therefore skipped, and a later message, the *witness*, must be accepted.
///
/// A poor link, or a second client with the same identifier, also closes connections. Before the last trial, the
/// connection must therefore stay open without the message for much longer than the earlier trials lasted.
struct PoisonSearch: Sendable {
    /// Recognizes a message on later connections. The payload size distinguishes it from another message that reuses
    /// the packet identifier.
    struct Identity: Hashable, Sendable {
        let packetID: UInt16
        let payloadBytes: Int
    }

    static let closesConnection: String =
        "the remote broker closes the connection on receiving it; check its ACL and size limit"
    private static let attempts: Int = 3
    /// Refused messages tend to come in groups, so this many further messages are sent singly after a rejection.
    private static let singlesAfterRejection: Int = 16
    private static let skipsMax: Int = 512
    private static let longestWait: TimeAmount = .minutes(10)
    /// A close within this time may be a reaction to the message, however short the earlier trials were.
    static let reactionTime: TimeAmount = .seconds(10)

    /// The next connection skips the suspect.
    private(set) var seeksWitness: Bool = false
    /// The remote broker has also closed the connection on a witness, so the fault probably lies with the broker
    /// instead of a message.
    private(set) var blamesRemote: Bool = false
    private var suspect: Identity?
    private var closes: Int = 0
    private var singleCloses: Int = 0
    private var remainingSingles: Int = 0
    private var trialStart: NIODeadline = .distantPast
    private var longestTrial: TimeAmount = .zero
    /// How long the connection must stay open before the suspect's last trial; nil until that wait has begun.
    private var wait: TimeAmount?
    /// How many messages are skipped before the next witness. The number doubles after each failed witness, to get past
    /// a group of refused messages.
    private var witnessDistance: Int = 1
    private var remainingSkips: Int = 0
    private var skipped: Set<Identity> = []
    /// The messages that preceded the last accepted witness.
    private var overtaken: Set<Identity> = []
    /// How often each message has timed out, counted from when a later message was first acknowledged before it.
    private var timeouts: [Identity: Int] = [:]

    var sendsSingly: Bool { self.remainingSingles > 0 }

    /// Why the message must be rejected; nil if it has not been blamed.
    func rejectionReason(on message: Identity) -> String? {
        if self.singleCloses >= Self.attempts && self.suspect == message { return Self.closesConnection }
        guard !self.timeouts.isEmpty, self.timeouts[message, default: 0] >= Self.attempts else { return nil }
        return "the remote broker acknowledges other messages but not this one; check its ACL and limits"
    }

    mutating func onConnected() {
        // If the last trial ended without a verdict, the earlier closes prove nothing either.
        if self.wait != nil && self.singleCloses < Self.attempts { self.setSuspect(nil) }
        self.remainingSkips = exchange(&self.seeksWitness, with: false) ? self.witnessDistance : 0
        self.skipped = []
    }

    /// Whether to keep the next queued message back, because it precedes the witness.
    mutating func skips(_ message: Identity) -> Bool {
        guard self.remainingSkips > 0 else { return false }
        guard self.skipped.insert(message).inserted else {
            self.remainingSkips = 0
            return false
        }
        self.remainingSkips -= 1
        return true
    }

    /// Begins the trial of the next message that is sent alone, and returns when to send the ping that precedes it.
    mutating func beginTrial(of message: Identity, now: NIODeadline) -> NIODeadline {
        self.trialStart = now
        if self.suspect == message && self.singleCloses == Self.attempts - 1 && self.overtaken.contains(message) {
            let wait: TimeAmount = min(self.longestTrial * 4, Self.longestWait)
            self.wait = wait
            self.trialStart = now + wait
        }
        return self.trialStart
    }

    /// Handles a close that followed the remote broker's refusal of this message. The refusal replaces the first
    /// trials, so only a witness and the last trial are still needed.
    mutating func onClose(afterRefusalOf message: Identity, now: NIODeadline) {
        if !self.isWitness(message) {
            self.setSuspect(message)
            (self.singleCloses, self.trialStart) = (Self.attempts - 1, now)
            self.remainingSingles = max(self.remainingSingles, 1)
        }
        self.onClose(oldest: message, unacknowledged: 1, now: now)
    }

    private func isWitness(_ message: Identity) -> Bool { !self.skipped.isEmpty && self.suspect != message }

    mutating func onClose(oldest: Identity, unacknowledged: Int, now: NIODeadline) {
        if self.isWitness(oldest) {
            let isLast: Bool = self.skipped.contains(oldest) || self.witnessDistance >= Self.skipsMax
            self.witnessDistance = isLast ? 1 : self.witnessDistance * 2
            self.blamesRemote = true
            return
        }
        if self.suspect != oldest { self.setSuspect(oldest) }
        guard self.sendsSingly else {
            self.closes += 1
            if self.closes >= Self.attempts { self.remainingSingles = unacknowledged }
            return
        }
        let duration: TimeAmount = now - self.trialStart
        if let wait = self.wait, duration > max(wait, Self.reactionTime) { return }
        self.longestTrial = max(self.longestTrial, duration)
        let hasWitness: Bool = self.overtaken.contains(oldest)
        self.singleCloses = min(self.singleCloses + 1, hasWitness ? Self.attempts : Self.attempts - 1)
        self.seeksWitness = !hasWitness && self.singleCloses == Self.attempts - 1
    }

    /// A message was still unacknowledged when the connection timed out.
    mutating func onTimeout(of message: Identity, isOvertaken: Bool) {
        if isOvertaken || self.timeouts[message] != nil { self.timeouts[message, default: 0] += 1 }
    }

    mutating func onAccepted(_ message: Identity) {
        if !self.skipped.isEmpty {
            self.overtaken = exchange(&self.skipped, with: [])
            self.remainingSingles = max(self.remainingSingles, self.overtaken.count + 1)
        }
        (self.blamesRemote, self.witnessDistance, self.remainingSkips) = (false, 1, 0)
        if self.sendsSingly { self.remainingSingles -= 1 }
        self.forget(message)
    }

    mutating func onRejected(_ message: Identity) {
        if self.singleCloses >= Self.attempts && self.suspect == message {
            self.remainingSingles = max(self.overtaken.count, Self.singlesAfterRejection)
        }
        self.forget(message)
    }

    private mutating func forget(_ message: Identity) {
        if self.suspect?.packetID == message.packetID { self.setSuspect(nil) }
        if !self.overtaken.isEmpty { self.overtaken.remove(message) }
        if !self.timeouts.isEmpty { self.timeouts[message] = nil }
    }

    private mutating func setSuspect(_ message: Identity?) {
        self.suspect = message
        self.closes = 0
        self.singleCloses = 0
        self.longestTrial = .zero
        self.wait = nil
    }
}
