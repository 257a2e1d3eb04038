import NIOCore
import Protocol
import Support

/// The splice's own packets that have identifiers: SUBSCRIBE, UNSUBSCRIBE and the state and health messages.
struct RemoteRequests {
    private enum Request {
        case subscribe([Subscription])
        case unsubscribe([String])
        case state
        case health
    }

    private static let timeoutSeconds: Int64 = 20

    /// The identifier that the local broker used most recently.
    var localPacketID: UInt16 = 0
    private let state: Publish?
    /// The health message. Its payload is empty until the health is known.
    private var health: Publish?
    private var isHealthDue: Bool = false
    private var lastHealthPacketID: UInt16?
    private let filtersPerPacket: Int
    private let retryPause: TimeAmount
    private let subscriptions: [Subscription]
    private var unsentSubscriptions: [Subscription] = []
    private var unsentRemovals: [String]
    private var pending: [(packetID: UInt16, request: Request, expiry: NIODeadline)] = []
    /// Requests that wait for their trial in the `RefusalSearch`.
    private var deferred: [(subject: RefusalSearch.Subject, request: Request)] = []
    private var nextTrial: NIODeadline = .distantFuture
    private var trialPacketID: UInt16?
    /// Messages must wait, so that a trial can begin.
    private(set) var isTrialDue: Bool = false
    private var nextRetry: NIODeadline = .distantFuture
    private var ungranted: Int = 0
    private var hasSubscribed: Bool = false
    /// The retained messages are fetched after the resumed session's backlog, instead of at once.
    private let awaitsBacklog: Bool

    init(plan: BridgePlan, setup: SpliceSetup, limits: RemoteLimits) {
        let message: (String) -> Publish = {
            Publish(
                topic: $0,
                payload: ByteBuffer(),
                qos: min(setup.stateQoS, limits.maximumQoS, .atLeastOnce),
                retain: setup.retainsState && limits.allowsRetain(on: Array($0.utf8))
            )
        }
        self.state = plan.configuration.stateTopic.map(message)
        self.health = plan.configuration.healthTopic.map(message)
        self.filtersPerPacket = plan.limits.filtersPerSubscribe ?? 64
        self.retryPause = plan.configuration.maximumRetry.settingTime
        self.unsentRemovals = setup.removedFilters
        self.subscriptions = plan.rules.incoming.filters.map {
            Subscription(
                filter: $0.filter,
                maximumQoS: min($0.qos, limits.maximumQoS),
                noLocal: true,
                retainAsPublished: true,
                retainHandling: .send
            )
        }
        let hasRetained: Bool = plan.limits.hasRetained && limits.allowsRetain && !self.subscriptions.isEmpty
        self.awaitsBacklog = setup.remote.sessionPresent && hasRetained
        if self.awaitsBacklog {
            // MQTT 3 cannot subscribe without fetching the retained messages.
            guard setup.subscribes, setup.version == .v5 else { return }
            self.unsentSubscriptions = self.subscriptions
            for index in self.subscriptions.indices { self.unsentSubscriptions[index].retainHandling = .doNotSend }
        } else if setup.subscribes || !setup.remote.sessionPresent {
            self.unsentSubscriptions = self.subscriptions
        }
        self.ungranted = self.unsentSubscriptions.count
    }

    var deadline: NIODeadline { min(self.nextRetry, self.nextTrial, self.pending.first?.expiry ?? .distantFuture) }
    var hasPending: Bool { !self.pending.isEmpty }
    var awaitsSubAck: Bool { self.pending.contains { if case .subscribe = $0.request { true } else { false } } }

    /// The filters whose retained messages follow a SUBACK.
    func filtersWithRetained(grantedBy ack: SubAck) -> [String] {
        guard case .subscribe(let sent)? = self.pending.first(where: { $0.packetID == ack.packetID })?.request else {
            return []
        }
        return zip(sent, ack.reasons).filter { $0.retainHandling == .send && !$1.isError }.map(\.0.filter)
    }

    mutating func subscribeOnce(
        _ flow: inout OutgoingFlow,
        _ refresh: inout RetainedRefresh,
        _ effects: inout SpliceEffects
    ) {
        guard !self.hasSubscribed else { return }
        self.hasSubscribed = true
        if self.awaitsBacklog {
            refresh.request(now: effects.now)
            // Filters are removed only after their replacements are subscribed to.
            guard self.ungranted > 0 else { return }
        } else if self.ungranted > 0 {
            refresh.onSubscribing(now: effects.now)
            effects.notices.append(.retainedRequested)
        } else {
            effects.notices += [.subscribed, .retainedReceived]
        }
        self.sendFilters(&flow, &effects)
    }

    /// Subscribes to all filters again, with their retained messages.
    mutating func resubscribe(_ flow: inout OutgoingFlow, _ effects: inout SpliceEffects) {
        self.deferred.removeAll { if case .subscribe = $0.request { true } else { false } }
        self.unsentSubscriptions = self.subscriptions
        self.ungranted = self.subscriptions.count
        effects.notices.append(.retainedRequested)
        self.sendFilters(&flow, &effects)
    }

    mutating func publishState(_ value: String, _ flow: inout OutgoingFlow, _ effects: inout SpliceEffects) {
        guard self.state != nil else { return }
        guard effects.memory.refusals.trialTime(of: .state) == nil else {
            return self.deferred.append((.state, .state))
        }
        self.sendState(value, &flow, &effects)
    }

    /// Chooses the first of the payloads that the remote broker's limits allow.
    mutating func setHealth(_ payloads: [[UInt8]], limits: RemoteLimits, _ effects: inout SpliceEffects) {
        guard let name: String = self.health?.topic, var payload: [UInt8] = payloads.first else { return }
        let (topic, headerBytes): ([UInt8], Int) = (Array(name.utf8), name.utf8.count + 10)
        let problem: ([UInt8]) -> String? = {
            limits.violation(topic: topic, payloadBytes: $0.count, packetBytes: $0.count + headerBytes)
        }
        payload = payloads.first { problem($0) == nil } ?? payload
        self.health?.payload = ByteBuffer(bytes: payload)
        self.lastHealthPacketID = nil
        self.isHealthDue = problem(payload) == nil && self.health?.payload != effects.memory.confirmedHealth
        if let reason: String = problem(payload) { Self.report(self.health, "health-topic", reason, &effects) }
    }

    mutating func publishHealthIfDue(_ flow: inout OutgoingFlow, _ effects: inout SpliceEffects) {
        guard self.isHealthDue, effects.memory.refusals.trial == nil else { return }
        self.isHealthDue = false
        self.deferred.removeAll { $0.subject == .health }
        if !self.deferIfSuspect(.health, .health, effects.memory.refusals) { self.send(.health, &flow, &effects) }
    }

    /// Sends a health message at once, before the bridge disconnects.
    ///
    /// - Returns: false if it was not sent, because the remote broker might refuse it.
    mutating func publishLastHealth(
        _ payload: [UInt8],
        _ flow: inout OutgoingFlow,
        _ effects: inout SpliceEffects
    ) -> Bool {
        self.setHealth([payload], limits: flow.limits, &effects)
        guard self.isHealthDue, effects.memory.refusals.trialTime(of: .health) == nil else { return false }
        self.isHealthDue = false
        self.send(.health, &flow, &effects)
        return true
    }

    private static func report(_ message: Publish?, _ setting: String, _ reason: String, _ effects: inout SpliceEffects)
    {
        guard let message, effects.memory.reportedRefusals.insert(setting).inserted else { return }
        let problem: String = "the remote broker refused the \(setting): \(reason)"
        effects.notices.append(
            .rejected(topic: message.topic.logged, size: max(1, message.payload.readableBytes), reason: problem)
        )
    }

    /// Sends the next deferred request if it is due and nothing is in flight.
    mutating func continueTrials(isRunning: Bool, _ flow: inout OutgoingFlow, _ effects: inout SpliceEffects) {
        if let packetID = self.trialPacketID, !flow.reservedIDs.contains(packetID) {
            self.trialPacketID = nil
            effects.updateRefusals { $0.onTrialPassed() }
        }
        self.isTrialDue = false
        self.nextTrial = .distantFuture
        guard isRunning, effects.memory.refusals.trial == nil else { return }
        for (index, item) in self.deferred.enumerated() {
            if let time = effects.memory.refusals.trialTime(of: item.subject), time > effects.now {
                self.nextTrial = min(self.nextTrial, time)
                continue
            }
            self.isTrialDue = true
            guard flow.isIdle else { return }
            self.deferred.remove(at: index)
            effects.memory.refusals.beginTrial(of: item.subject, now: effects.now)
            self.send(item.request, &flow, &effects)
            self.trialPacketID = flow.reservedIDs.first
            if self.trialPacketID == nil { flow.trialProbe = .needed }
            return
        }
    }

    private mutating func send(_ request: Request, _ flow: inout OutgoingFlow, _ effects: inout SpliceEffects) {
        switch request {
        case .subscribe(let batch):
            let packetID: UInt16 = self.reserve(for: request, &flow, now: effects.now)
            Self.send(.subscribe(Subscribe(packetID: packetID, subscriptions: batch)), &effects)
        case .unsubscribe(let batch):
            let packetID: UInt16 = self.reserve(for: request, &flow, now: effects.now)
            Self.send(.unsubscribe(Unsubscribe(packetID: packetID, filters: batch)), &effects)
        case .state:
            self.sendState("1", &flow, &effects)
        case .health:
            if let health { self.lastHealthPacketID = self.publish(health, as: .health, &flow, &effects) }
        }
    }

    /// Returns whether the request was deferred.
    private mutating func deferIfSuspect(
        _ request: Request,
        _ subject: RefusalSearch.Subject,
        _ search: RefusalSearch
    ) -> Bool {
        guard search.trialTime(of: subject) != nil else { return false }
        self.deferred.append((subject, request))
        return true
    }

    private mutating func sendState(_ value: String, _ flow: inout OutgoingFlow, _ effects: inout SpliceEffects) {
        guard var publish = self.state else { return }
        publish.payload = ByteBuffer(string: value)
        _ = self.publish(publish, as: .state, &flow, &effects)
    }

    /// Publishes a state or health message. If the window is full, the message is sent at QoS 0 instead of waiting.
    ///
    /// - Returns: the packet identifier, if there is one.
    private mutating func publish(
        _ message: Publish,
        as request: Request,
        _ flow: inout OutgoingFlow,
        _ effects: inout SpliceEffects
    ) -> UInt16? {
        var publish: Publish = message
        if !flow.hasFreeSlot { publish.qos = .atMostOnce }
        if publish.qos != .atMostOnce {
            publish.packetID = self.reserve(for: request, &flow, now: effects.now)
            flow.reservedSlots += 1
        } else {
            effects.memory.refusals.onSentUnconfirmed(now: effects.now)
        }
        let start: Int64 = effects.remote.end
        Self.send(.publish(publish), &effects)
        flow.rateLimiter.onSent(size: Int(effects.remote.end - start), now: effects.now)
        return publish.qos == .atMostOnce ? nil : publish.packetID
    }

    /// Handles a SUBACK, UNSUBACK or PUBACK, and ignores one that matches no request.
    mutating func onAcknowledgement(
        _ type: PacketType,
        _ packetID: UInt16,
        _ reasons: [ReasonCode],
        _ flow: inout OutgoingFlow,
        _ effects: inout SpliceEffects
    ) {
        guard let index = self.pending.firstIndex(where: { $0.packetID == packetID }) else { return }
        switch (self.pending[index].request, type) {
        case (.subscribe(let subscriptions), .subAck):
            self.onSubAck(subscriptions, reasons, &effects)
        case (.unsubscribe(let filters), .unsubAck):
            // MQTT 3 has no reason codes here. A refused filter stays recorded for the next connection.
            let removed: [String] = reasons.isEmpty ? filters : zip(filters, reasons).filter { !$1.isError }.map(\.0)
            if !removed.isEmpty { effects.notices.append(.unsubscribed(removed)) }
        case (.state, .pubAck):
            if let reason = reasons.first, reason.isError {
                Self.report(self.state, "state-topic", reason.spliceDescription, &effects)
            }
        case (.health, .pubAck):
            if let reason = reasons.first, reason.isError {
                Self.report(self.health, "health-topic", reason.spliceDescription, &effects)
            } else if packetID == self.lastHealthPacketID {
                effects.memory.confirmedHealth = self.health?.payload
            }
        default:
            return
        }
        self.remove(index, &flow)
    }

    mutating func onDeadline(_ flow: inout OutgoingFlow, _ effects: inout SpliceEffects) {
        while let oldest = self.pending.first, oldest.expiry <= effects.now {
            self.remove(0, &flow)
            switch oldest.request {
            case .subscribe(let subscriptions):
                self.unsentSubscriptions += subscriptions
                let problem: String = "the remote broker did not answer a subscription within \(Self.timeoutSeconds) s"
                effects.notices.append(.subscriptionFailed(problem))
            case .unsubscribe(let filters):
                self.unsentRemovals += filters
            case .state, .health:
                continue
            }
            self.nextRetry = min(self.nextRetry, effects.now + self.retryPause)
        }
        if effects.now >= self.nextRetry { self.sendFilters(&flow, &effects) }
    }

    private mutating func onSubAck(_ sent: [Subscription], _ reasons: [ReasonCode], _ effects: inout SpliceEffects) {
        var problem: String?
        for (index, subscription) in sent.enumerated() {
            let reason: ReasonCode = index < reasons.count ? reasons[index] : .unspecifiedError
            if reason.isError {
                self.unsentSubscriptions.append(subscription)
                problem = problem ?? "\(subscription.filter.logged): \(reason.spliceDescription)"
            } else {
                self.ungranted -= 1
                if let granted = QoS(rawValue: reason.rawValue), granted < subscription.maximumQoS {
                    effects.notices.append(.lowerQoS(granted))
                }
            }
        }
        if let problem {
            self.nextRetry = min(self.nextRetry, effects.now + self.retryPause)
            let text: String = "the remote broker refused the subscription to \(problem); check its ACL"
            effects.notices.append(.subscriptionFailed(text))
        } else if self.ungranted == 0 {
            effects.notices.append(.subscribed)
        }
    }

    /// Subscribes before unsubscribing, so that replacing a filter with an overlapping one misses no message.
    private mutating func sendFilters(_ flow: inout OutgoingFlow, _ effects: inout SpliceEffects) {
        let search: RefusalSearch = effects.memory.refusals
        let subscriptions: [Subscription] = exchange(&self.unsentSubscriptions, with: []).filter {
            !self.deferIfSuspect(.subscribe([$0]), .subscription($0.filter), search)
        }
        let removals: [String] = exchange(&self.unsentRemovals, with: []).filter {
            !self.deferIfSuspect(.unsubscribe([$0]), .removal($0), search)
        }
        for batch in self.batches(subscriptions, packetSize: flow.limits.packetSize, filter: \.filter) {
            self.send(.subscribe(batch), &flow, &effects)
        }
        for batch in self.batches(removals, packetSize: flow.limits.packetSize, filter: { $0 }) {
            self.send(.unsubscribe(batch), &flow, &effects)
        }
        self.nextRetry = .distantFuture
    }

    private func batches<Item>(_ items: [Item], packetSize: Int, filter: (Item) -> String) -> [[Item]] {
        let headerBytes: Int = 8
        var batches: [[Item]] = []
        var room: Int = 0
        for item in items {
            let size: Int = filter(item).utf8.count + 3
            if size > room || batches.last?.count == self.filtersPerPacket {
                batches.append([])
                room = packetSize - headerBytes
            }
            batches[batches.count - 1].append(item)
            room -= size
        }
        return batches
    }

    /// Reserves a packet identifier for a request. It is half the range away from the local broker's latest identifier,
    /// so the local broker will not reach it for a long time.
    private mutating func reserve(for request: Request, _ flow: inout OutgoingFlow, now: NIODeadline) -> UInt16 {
        var packetID: UInt16 = self.localPacketID &+ 0x8000
        for _ in 0..<UInt16.max {
            if packetID != 0 && !flow.reservedIDs.contains(packetID) && !flow.handshakes.contains(packetID) { break }
            packetID &+= 1
        }
        flow.reservedIDs.append(packetID)
        self.pending.append((packetID, request, now + .seconds(Self.timeoutSeconds)))
        return packetID
    }

    private mutating func remove(_ index: Int, _ flow: inout OutgoingFlow) {
        flow.reservedIDs.remove(at: index)
        switch self.pending.remove(at: index).request {
        case .state, .health: flow.reservedSlots -= 1
        case .subscribe, .unsubscribe: break
        }
    }

    private static func send(_ packet: Packet, _ effects: inout SpliceEffects) {
        // Topics and filters are validated with the settings. An unencodable request would be reported by its timeout.
        try? packet.encode(into: &effects.remote.buffer, version: effects.version)
    }
}
