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
    static let responsesMax = 32

    /// An authorizer's decision about a topic.
    private struct Response {
        var kind: UInt8
        var topic: [UInt8]
        var isAllowed: Bool
        var until: NIODeadline
    }

    let clientID: String
    let userName: String?
    private(set) var identity: AuthenticatedIdentity
    private(set) var grant: TopicGrant?
    /// When the credentials expire.
    private(set) var expiry: NIODeadline
    private(set) var rules: TopicRules?
    let authorizer: (any Authorizer)?
    /// Set if the authentication service that admitted the client also authorizes its topics.
    let service: ServiceAccess?
    /// Whether the authorizer or the service must approve what the rules allow.
    let checksTopics: Bool
    /// The method of enhanced authentication that CONNECT named.
    let method: String?
    /// The exchange of a re-authentication in progress.
    var exchange: EnhancedExchange?

    /// Whether the client has ordered rules, the only rules that depend on a message's QoS and retain flag.
    private var hasOrderedRules: Bool
    /// Whether rules or the authorizer apply to the client.
    @exclusivity(unchecked) private(set) var hasRules: Bool
    /// The application's hooks; nil if there are none, or while `mayHaveHooks` is true.
    @exclusivity(unchecked) private(set) var hooks: ClientHooks?
    /// Whether the hooks have yet to be looked up; see `Connection.hooks(of:)`. If the broker has hooks, the client's
    /// `ClientInfo` is created when it connects.
    @exclusivity(unchecked) private(set) var mayHaveHooks: Bool
    /// The last topic that the client was allowed to publish to, the kind of message, and when that decision expires.
    private var lastTopic: [UInt8] = []
    private var lastKind: UInt8 = 0
    private var lastUntil = NIODeadline.uptimeNanoseconds(0)
    /// Cached decisions of the authorizer, and the index of the next one to replace.
    private var responses: [Response] = []
    private var nextResponse = 0
    /// The decisions for the packet that is waiting for them.
    @exclusivity(unchecked) private var heldResponses: [TopicCheck: Bool] = [:]
    /// The authorizer or a hook is being asked, and the client's packets wait.
    var isAuthorizing = false
    /// Whether the authorizer timed out or was overloaded. A denial in `heldResponses` is then only the default, not
    /// the authorizer's decision.
    var isUndecided: Bool = false
    var suspension = Suspension()
    /// How long the last packets of a closed connection may wait for their decisions.
    var endDeadline = NIODeadline.distantFuture
    /// The earliest second at which another denied message of this client is logged.
    var nextDenialLog = 0

    init(
        clientID: String,
        client: AcceptedClient,
        identity: AuthenticatedIdentity,
        expiry: NIODeadline,
        rules: TopicRules?,
        authorizer: (any Authorizer)?,
        method: String?
    ) {
        self.clientID = clientID
        self.userName = client.userName
        self.identity = identity
        self.grant = client.grant
        self.expiry = expiry
        self.rules = rules
        self.hasOrderedRules = rules?.ordered != nil
        self.authorizer = authorizer
        self.method = method
        let checksTopics: Bool = authorizer != nil || identity.topics != nil
        self.service = identity.topics.map { ServiceAccess($0) }
        self.checksTopics = checksTopics
        self.hasRules = rules != nil || checksTopics
        self.mayHaveHooks = identity.info != nil
    }

    func topicAuthorization(isSparkplugAware: Bool = false) -> TopicAuthorization {
        TopicAuthorization(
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

    /// Replaces the credentials and rules after a re-authentication or a reload, and discards the cached decisions.
    func update(identity: AuthenticatedIdentity, grant: TopicGrant?, expiry: NIODeadline, rules: TopicRules?) {
        self.identity = identity
        self.grant = grant
        self.expiry = expiry
        self.rules = rules
        self.hasOrderedRules = rules?.ordered != nil
        self.hasRules = rules != nil || self.checksTopics
        self.lastTopic = []
        self.responses = []
    }

    // MARK: Messages

    enum Decision {
        case allowed
        case denied
        /// Not decided yet, because the authorizer must be asked. A will may also need the publish hook's decision.
        case unknown
    }

    /// Whether the client may have a will.
    func decision(topic: UnsafeRawBufferPointer, qos: QoS, retain: Bool, now: NIODeadline) -> Decision {
        let decision = self.ruleDecision(topic: topic, qos: qos, retain: retain, now: now)
        return decision == .allowed && (self.mayHaveHooks || self.hooks?.publish != nil) ? .unknown : decision
    }

    /// Whether the rules and the authorizer let the client publish a message. Needs no allocation for a topic that it
    /// published to before.
    func ruleDecision(topic: UnsafeRawBufferPointer, qos: QoS, retain: Bool, now: NIODeadline) -> Decision {
        let kind = self.checksTopics || self.hasOrderedRules ? TopicCheck.kind(qos, retain) : 0
        if self.lastKind == kind, now < self.lastUntil, Self.equals(self.lastTopic, topic) { return .allowed }
        if let rules, !rules.allowsPublish(to: topic, qos: qos, retain: retain) { return .denied }
        guard self.needsAuthorizer(unless: { $0.allowsPublish(to: topic, qos: qos, retain: retain) }) else {
            self.rememberLast(topic, kind, until: .distantFuture)
            return .allowed
        }
        let check: TopicCheck = TopicCheck(kind: kind, topic: Array(topic))
        if let response = self.heldResponses[check] { return response ? .allowed : .denied }
        if let response: ServiceAccess.Response = self.service?.response(to: check, now: now) {
            if response.isAllowed { self.rememberLast(topic, kind, until: response.until) }
            return response.isAllowed ? .allowed : .denied
        }
        for response in self.responses
        where response.kind == kind && now < response.until && Self.equals(response.topic, topic) {
            if response.isAllowed { self.rememberLast(topic, kind, until: response.until) }
            return response.isAllowed ? .allowed : .denied
        }
        return .unknown
    }

    /// Whether the authorizer or the service must be asked. The service is not asked about an operation that the rules
    /// in its login response already allow.
    private func needsAuthorizer(unless isAllowed: (OrderedRules) -> Bool?) -> Bool {
        self.checksTopics && (self.authorizer != nil || self.rules?.ordered.flatMap(isAllowed) != true)
    }

    private static func equals(_ text: [UInt8], _ topic: UnsafeRawBufferPointer) -> Bool {
        guard text.count == topic.count, let start = topic.baseAddress else { return false }
        return text.withUnsafeBytes { bytes in
            guard let other = bytes.baseAddress else { return false }
            return memcmp(other, start, topic.count) == 0
        }
    }

    private func rememberLast(_ topic: UnsafeRawBufferPointer, _ kind: UInt8, until: NIODeadline) {
        guard topic.count <= TopicCheck.rememberedBytesMax else { return }
        self.lastTopic.removeAll(keepingCapacity: true)
        self.lastTopic.append(contentsOf: topic)
        self.lastKind = kind
        self.lastUntil = until
    }

    // MARK: Subscriptions

    /// How much of a filter the client may subscribe to; `nothing` if it needs an approval that has not been given.
    func coverage(of filter: [UInt8], qos: UInt8) -> TopicRules.Coverage {
        if let check = self.check(about: filter, qos: qos), self.heldResponses[check] != true { return .nothing }
        return self.rules?.coverage(of: filter, qos: qos) ?? .full
    }

    /// Nil unless a subscription needs the approval of the authorizer or the service.
    func check(about filter: [UInt8], qos: UInt8) -> TopicCheck? {
        let part: ArraySlice<UInt8> = TopicRules.matchingPart(of: filter)
        // The pointer does not escape.
        guard
            self.needsAuthorizer(unless: { rules in part.withUnsafeBytes { rules.allowsSubscription(to: $0, qos: qos) }
            })
        else { return nil }
        return TopicCheck(kind: TopicCheck.subscribe, topic: Array(part), subscriptionQoS: qos)
    }

    /// The checks for the authorizer: the filters that the rules allow and that have no decision for this packet yet.
    func checks(about filters: some Sequence<(filter: [UInt8], qos: UInt8)>) -> [TopicCheck] {
        guard self.checksTopics else { return [] }
        return filters.filter { self.rules?.coverage(of: $0.filter, qos: $0.qos) != .nothing }
            .compactMap { self.check(about: $0.filter, qos: $0.qos) }
            .filter { self.heldResponses[$0] == nil }
    }

    // MARK: Decisions

    /// Keeps the authorizer's decisions for the waiting packet, and caches those about messages.
    func hold(_ responses: [TopicCheck: Bool], until: NIODeadline) {
        self.heldResponses.merge(responses) { $1 }
        if let service: ServiceAccess = self.service { return service.remember(responses, until: until) }
        for (check, isAllowed) in responses
        where check.kind != TopicCheck.subscribe && check.topic.count <= TopicCheck.rememberedBytesMax {
            let response = Response(kind: check.kind, topic: check.topic, isAllowed: isAllowed, until: until)
            if self.responses.count < Self.responsesMax {
                self.responses.append(response)
            } else {
                self.responses[self.nextResponse] = response
                self.nextResponse = (self.nextResponse + 1) % Self.responsesMax
            }
        }
    }

    /// Discards the decisions for a packet that has been handled.
    @inline(__always)
    func releaseHeld() {
        guard !self.heldResponses.isEmpty else { return }
        self.heldResponses = [:]
        self.isUndecided = false
    }
}

@available(*, unavailable)
extension ClientAccess: Sendable {}
