import NIOCore
import Protocol

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// A connected client's permissions and credentials. An anonymous, unrestricted client normally has no such object.
/// Owned by the connection's event loop.
final class ClientAccess {
    static let answersMax = 32

    /// An authorizer's decision about a topic.
    private struct Answer {
        var kind: UInt8
        var topic: [UInt8]
        var isAllowed: Bool
        var until: NIODeadline
    }

    let clientID: String
    let userName: String?
    private(set) var proof: ClientProof
    private(set) var grant: TopicGrant?
    /// When the credentials expire.
    private(set) var expiry: NIODeadline
    private(set) var rules: TopicRules?
    let authorizer: (any Authorizer)?
    /// Set if the authentication service that admitted the client also authorizes its topics.
    let service: ServiceAccess?
    /// Whether the authorizer or the service must approve what the rules allow.
    let asksAboutTopics: Bool
    /// The method of enhanced authentication that CONNECT named.
    let method: String?
    /// The exchange of a re-authentication in progress.
    var exchange: EnhancedExchange?

    /// Only such rules depend on a message's QoS and retain flag.
    private var hasOrderedRules: Bool
    /// Whether rules or the authorizer apply to the client.
    @exclusivity(unchecked) private(set) var hasRules: Bool
    /// The application's hooks; nil if there are none, or as long as `mayHaveHooks`.
    @exclusivity(unchecked) private(set) var hooks: ClientHooks?
    /// Whether the hooks have yet to be looked up; see `Connection.hooks(of:)`. If the broker has hooks, the client's
    /// `ClientInfo` is created when it connects.
    @exclusivity(unchecked) private(set) var mayHaveHooks: Bool
    /// The last topic that the client was allowed to publish to, with the kind of message and how long that holds.
    private var lastTopic: [UInt8] = []
    private var lastKind: UInt8 = 0
    private var lastUntil = NIODeadline.uptimeNanoseconds(0)
    /// Cached decisions of the authorizer, and the index of the next one to replace.
    private var answers: [Answer] = []
    private var nextAnswer = 0
    /// The decisions for the packet that is waiting for them.
    @exclusivity(unchecked) private var heldAnswers: [TopicQuestion: Bool] = [:]
    /// The authorizer or a hook is being asked, and the client's packets wait.
    var isAsking = false
    /// The authorizer timed out or was overloaded, so a denial in `heldAnswers` is not its decision.
    var isUndecided: Bool = false
    var suspension = Suspension()
    /// How long the last packets of a closed connection may wait for their decisions.
    var endDeadline = NIODeadline.distantFuture
    /// The earliest second at which another denied message of this client is logged.
    var nextDenialLog = 0

    init(
        clientID: String,
        client: AcceptedClient,
        proof: ClientProof,
        expiry: NIODeadline,
        rules: TopicRules?,
        authorizer: (any Authorizer)?,
        method: String?
    ) {
        self.clientID = clientID
        self.userName = client.userName
        self.proof = proof
        self.grant = client.grant
        self.expiry = expiry
        self.rules = rules
        self.hasOrderedRules = rules?.ordered != nil
        self.authorizer = authorizer
        self.method = method
        let asksAboutTopics: Bool = authorizer != nil || proof.topics != nil
        self.service = proof.topics.map { ServiceAccess($0) }
        self.asksAboutTopics = asksAboutTopics
        self.hasRules = rules != nil || asksAboutTopics
        self.mayHaveHooks = proof.info != nil
    }

    func inquiry(isSparkplugAware: Bool = false) -> TopicInquiry {
        TopicInquiry(
            authorizer: self.authorizer,
            service: self.service?.topics,
            clientID: self.clientID,
            userName: self.userName,
            isSparkplugAware: isSparkplugAware
        )
    }

    func set(_ hooks: ClientHooks?) {
        self.hooks = hooks
        self.mayHaveHooks = false
    }

    /// Whether any rules, authorizer or hooks may restrict the client.
    var isRestricted: Bool { self.hasRules || self.mayHaveHooks || self.hooks != nil }

    /// The client has authenticated again, or the files were read again.
    func update(proof: ClientProof, grant: TopicGrant?, expiry: NIODeadline, rules: TopicRules?) {
        self.proof = proof
        self.grant = grant
        self.expiry = expiry
        self.rules = rules
        self.hasOrderedRules = rules?.ordered != nil
        self.hasRules = rules != nil || self.asksAboutTopics
        self.lastTopic = []
        self.answers = []
    }

    // MARK: Messages

    enum Verdict {
        case allowed
        case denied
        /// The authorizer must be asked, or for a will perhaps the publish hook.
        case unknown
    }

    /// Whether the client may have a will.
    func verdict(topic: UnsafeRawBufferPointer, qos: QoS, retain: Bool, now: NIODeadline) -> Verdict {
        let verdict = self.ruling(topic: topic, qos: qos, retain: retain, now: now)
        return verdict == .allowed && (self.mayHaveHooks || self.hooks?.publish != nil) ? .unknown : verdict
    }

    /// Whether the rules and the authorizer let the client publish a message. Needs no allocation for a topic that it
    /// published to before.
    func ruling(topic: UnsafeRawBufferPointer, qos: QoS, retain: Bool, now: NIODeadline) -> Verdict {
        let kind = self.asksAboutTopics || self.hasOrderedRules ? TopicQuestion.kind(qos, retain) : 0
        if self.lastKind == kind, now < self.lastUntil, Self.equals(self.lastTopic, topic) { return .allowed }
        if let rules, !rules.allowsPublish(to: topic, qos: qos, retain: retain) { return .denied }
        guard self.mustAsk(unless: { $0.allowsPublish(to: topic, qos: qos, retain: retain) }) else {
            self.rememberLast(topic, kind, until: .distantFuture)
            return .allowed
        }
        let question: TopicQuestion = TopicQuestion(kind: kind, topic: Array(topic))
        if let answer = self.heldAnswers[question] { return answer ? .allowed : .denied }
        if let answer: ServiceAccess.Answer = self.service?.answer(to: question, now: now) {
            if answer.isAllowed { self.rememberLast(topic, kind, until: answer.until) }
            return answer.isAllowed ? .allowed : .denied
        }
        for answer in self.answers where answer.kind == kind && now < answer.until && Self.equals(answer.topic, topic) {
            if answer.isAllowed { self.rememberLast(topic, kind, until: answer.until) }
            return answer.isAllowed ? .allowed : .denied
        }
        return .unknown
    }

    /// The service is not asked again about what the rules in its login response allow.
    private func mustAsk(unless isAllowed: (OrderedRules) -> Bool?) -> Bool {
        self.asksAboutTopics && (self.authorizer != nil || self.rules?.ordered.flatMap(isAllowed) != true)
    }

    private static func equals(_ text: [UInt8], _ topic: UnsafeRawBufferPointer) -> Bool {
        guard text.count == topic.count, let start = topic.baseAddress else { return false }
        return text.withUnsafeBytes { bytes in
            guard let other = bytes.baseAddress else { return false }
            return memcmp(other, start, topic.count) == 0
        }
    }

    private func rememberLast(_ topic: UnsafeRawBufferPointer, _ kind: UInt8, until: NIODeadline) {
        guard topic.count <= TopicQuestion.rememberedBytesMax else { return }
        self.lastTopic.removeAll(keepingCapacity: true)
        self.lastTopic.append(contentsOf: topic)
        self.lastKind = kind
        self.lastUntil = until
    }

    // MARK: Subscriptions

    /// How much of a filter the client may subscribe to; `nothing` if it needs an approval that has not been given.
    func coverage(of filter: [UInt8], qos: UInt8) -> TopicRules.Coverage {
        if let question = self.question(about: filter, qos: qos), self.heldAnswers[question] != true { return .nothing }
        return self.rules?.coverage(of: filter, qos: qos) ?? .full
    }

    /// Nil unless a subscription needs the approval of the authorizer or the service.
    func question(about filter: [UInt8], qos: UInt8) -> TopicQuestion? {
        let part: ArraySlice<UInt8> = TopicRules.matchingPart(of: filter)
        // The pointer does not escape.
        guard self.mustAsk(unless: { rules in part.withUnsafeBytes { rules.allowsSubscription(to: $0, qos: qos) } })
        else { return nil }
        return TopicQuestion(kind: TopicQuestion.subscribe, topic: Array(part), subscriptionQoS: qos)
    }

    /// The checks for the authorizer: the filters that the rules allow and that have no decision for this packet yet.
    func questions(about filters: some Sequence<(filter: [UInt8], qos: UInt8)>) -> [TopicQuestion] {
        guard self.asksAboutTopics else { return [] }
        return filters.filter { self.rules?.coverage(of: $0.filter, qos: $0.qos) != .nothing }
            .compactMap { self.question(about: $0.filter, qos: $0.qos) }
            .filter { self.heldAnswers[$0] == nil }
    }

    // MARK: Decisions

    /// Keeps the authorizer's decisions for the waiting packet, and caches those about messages.
    func hold(_ answers: [TopicQuestion: Bool], until: NIODeadline) {
        self.heldAnswers.merge(answers) { $1 }
        if let service: ServiceAccess = self.service { return service.remember(answers, until: until) }
        for (question, isAllowed) in answers
        where question.kind != TopicQuestion.subscribe && question.topic.count <= TopicQuestion.rememberedBytesMax {
            let answer = Answer(kind: question.kind, topic: question.topic, isAllowed: isAllowed, until: until)
            if self.answers.count < Self.answersMax {
                self.answers.append(answer)
            } else {
                self.answers[self.nextAnswer] = answer
                self.nextAnswer = (self.nextAnswer + 1) % Self.answersMax
            }
        }
    }

    /// Discards the decisions for a packet that has been handled.
    @inline(__always)
    func releaseHeld() {
        guard !self.heldAnswers.isEmpty else { return }
        self.heldAnswers = [:]
        self.isUndecided = false
    }
}

@available(*, unavailable)
extension ClientAccess: Sendable {}
