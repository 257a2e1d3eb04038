import NIOCore
import Support

/// Identifies packets that are repeated on every connection and make the remote broker close it.
///
/// After two suspicious closes, each such packet gets a *trial*: it is sent with nothing else in flight. A packet that
/// fails its trial is withheld. It is tried again at growing intervals, because the ACL may change or the link may have
/// been at fault.
struct RefusalSearch: Sendable {
    enum Subject: Hashable, Sendable {
        case subscription(String)
        case removal(String)
        case state
        case health
        /// A retained QoS 0 message, by its remote topic.
        case retained([UInt8])
    }

    /// The number of suspicious closes that start the trials. It is lower than the number that starts a `PoisonSearch`
    /// or makes `SessionRecovery` give up a sweep.
    private static let closesMax: Int = 2
    /// Each refusal costs a connection. Once this many packets are withheld, all trials pause after each refusal, so
    /// that the queue can drain.
    private static let refusalsMax: Int = 16
    private static let acceptedMax: Int = 4_096
    private static let reactionTime: TimeAmount = .seconds(10)
    private static let firstPause: TimeAmount = .minutes(1)
    private static let longestPause: TimeAmount = .hours(1)

    private(set) var trial: Subject?
    private var closes: Int = 0
    private var suspect: Subject?
    private var accepted: Set<Subject> = []
    private var refused: [(subject: Subject, pause: TimeAmount, retry: NIODeadline)] = []
    private var suspiciousUntil: NIODeadline = .distantPast
    private var searchEnd: NIODeadline = .distantPast

    var isActive: Bool { self.closes >= Self.closesMax || !self.refused.isEmpty }

    /// Describes the latest refusal.
    var problem: String? {
        guard let subject = self.refused.last?.subject else { return nil }
        let cause: String =
            switch subject {
            case .subscription(let filter): "the subscription to \(filter.logged)"
            case .removal(let filter): "the removal of the subscription to \(filter.logged)"
            case .state: "the state-topic"
            case .health: "the health-topic"
            case .retained(let topic): "the retained message \(String(decoding: topic, as: UTF8.self).logged)"
            }
        let others: String = self.refused.count > 1 ? " and \(self.refused.count - 1) more" : ""
        return "the remote broker closes the connection on \(cause)\(others); check its ACL"
    }

    /// The earliest time for the packet's trial, or nil if it needs none.
    func trialTime(of subject: Subject) -> NIODeadline? {
        guard self.isActive, !self.accepted.contains(subject) else { return nil }
        let own: NIODeadline? = self.refused.first { $0.subject == subject }?.retry
        guard own != nil || self.closes >= Self.closesMax else { return nil }
        guard self.refused.count >= Self.refusalsMax, let latest = self.refused.last else { return own ?? .distantPast }
        return max(own ?? .distantPast, latest.retry - latest.pause + Self.firstPause)
    }

    mutating func onConnected(now: NIODeadline) {
        self.trial = nil
        self.suspiciousUntil = .distantPast
        self.searchEnd = now + Self.firstPause
    }

    /// Ends the search once a connection has lasted for a while without a trial.
    mutating func expire(now: NIODeadline) {
        guard self.closes >= Self.closesMax, self.refused.count < Self.refusalsMax, self.trial == nil,
            now > self.searchEnd
        else {
            return
        }
        self.closes = 0
        self.suspect = nil
        self.accepted = []
    }

    /// Records that a packet that gets no acknowledgement was sent outside a trial. A close soon afterwards counts as
    /// suspicious.
    mutating func onSentUnconfirmed(now: NIODeadline) {
        self.suspiciousUntil = now + Self.reactionTime
    }

    mutating func beginTrial(of subject: Subject, now: NIODeadline) {
        self.trial = subject
        if self.accepted.count < Self.acceptedMax { self.searchEnd = now + Self.firstPause }
    }

    mutating func onTrialPassed() {
        guard let subject = self.trial.take() else { return }
        if self.suspect == subject { self.suspect = nil }
        self.refused.removeAll { $0.subject == subject }
        if self.accepted.count < Self.acceptedMax { self.accepted.insert(subject) }
    }

    /// Handles a closed connection. Returns whether a packet that is repeated on every connection may have caused it.
    mutating func onClose(hasPendingRequest: Bool, now: NIODeadline) -> Bool {
        guard let subject = self.trial.take() else {
            let isSuspicious: Bool = hasPendingRequest || now < self.suspiciousUntil
            self.closes = isSuspicious ? self.closes + 1 : 0
            self.accepted = []
            return isSuspicious
        }
        // The first packet to be withheld must fail two trials.
        guard exchange(&self.suspect, with: subject) == subject || !self.refused.isEmpty else { return true }
        let previous: TimeAmount? = self.refused.first { $0.subject == subject }?.pause
        let pause: TimeAmount = previous.map { min($0 * 4, Self.longestPause) } ?? Self.firstPause
        self.refused.removeAll { $0.subject == subject || $0.retry + Self.longestPause < now }
        self.refused.append((subject, pause, now + pause))
        return true
    }
}
