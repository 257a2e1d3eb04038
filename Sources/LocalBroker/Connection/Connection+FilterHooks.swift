import Logging
import NIOCore
import Protocol

/// Filters that the application's hooks judge. The packet is answered when there is a verdict on each; the client's later
/// packets wait.
extension Connection {
    // MARK: SUBSCRIBE

    var hasSubscribeHook: Bool {
        self.clientAccess.flatMap { self.hooks(of: $0)?.subscribe } != nil
    }

    /// Has the hook judge those filters of a SUBSCRIBE that the rules allow.
    ///
    /// - Returns: false if there is nothing to ask.
    func askHook(about requests: [SubscriptionRequest], _ packet: SubscribePacket) -> Bool {
        guard let access = self.clientAccess, let hooks = self.hooks(of: access), let hook = hooks.subscribe else {
            return false
        }
        // The limits come before the hook. They are checked again for what it makes of the filter.
        let asked = requests.indices.filter {
            requests[$0].answer == nil && self.shard.isWithinLimits(topic: requests[$0].filter)
        }
        guard !asked.isEmpty else { return false }
        let client = self.clientInfo()
        let questions = asked.map { requests[$0].subscription }
        self.hold(for: hooks, access)
        self.ask(hooks, count: questions.count) { index in
            var wanted = questions[index]
            let verdict = try await hook(&wanted, client)
            return JudgedSubscription(verdict: verdict, subscription: wanted)
        } then: { connection, outcomes in
            connection.settle(asked, outcomes, of: requests, packet)
            connection.goOn(after: hooks, access)
        }
        return true
    }

    private func settle(
        _ asked: [Int],
        _ outcomes: [HookSeries<JudgedSubscription>.Outcome],
        of requests: [SubscriptionRequest],
        _ packet: SubscribePacket
    ) {
        guard self.isOpen, let session = self.session else { return }
        var requests = requests
        for (index, outcome) in zip(asked, outcomes) {
            switch outcome {
            case .failure(let failure):
                self.noteHookFailure("subscriptions", failure.reason)
                requests[index].answer = .implementationSpecificError
            case .success(let judged):
                switch judged.verdict {
                case .accept: requests[index] = self.changed(judged.subscription)
                case .drop: requests[index].answer = ReasonCode(granted: judged.subscription.maximumQoS)
                case .refuse(let reason):
                    self.shard.statistics.subscriptionsDenied += 1
                    requests[index].answer = Self.reason(reason, in: .subAck)
                case .disconnect(let reason): return self.disconnect(reason, becauseOf: "subscription")
                }
            }
        }
        self.subscribe(session, to: requests, packet)
    }

    private func changed(_ subscription: Subscription) -> SubscriptionRequest {
        let request = SubscriptionRequest(subscription)
        if request.answer != nil { self.noteHookFailure("subscriptions", "it produced an invalid topic filter") }
        return request
    }

    private func disconnect(_ reason: ReasonCode, becauseOf cause: String) {
        self.log(.info, "disconnecting client: requested by the \(cause) hook")
        self.disconnect(Self.reason(reason, in: .disconnect))
    }

    /// From now on the client's packets wait.
    private func hold(for hooks: ClientHooks, _ access: ClientAccess) {
        hooks.isRunning = true
        self.authorization.checkNextMessage()
        access.isAsking = true
        self.stall(for: hooks)
    }

    // MARK: UNSUBSCRIBE

    /// Has the hooks judge the filters of an UNSUBSCRIBE, and find those that a hook has changed.
    ///
    /// - Returns: false if there is nothing to ask.
    func askHook(about requests: [UnsubscriptionRequest], packetID: UInt16, _ session: Session) -> Bool {
        guard let access = self.clientAccess, let hooks = self.hooks(of: access) else { return false }
        let isKnown = requests.map { session.state.subscriptions[FilterKey($0.filter)] != nil }
        guard hooks.unsubscribe != nil || hooks.subscribe != nil && isKnown.contains(false) else { return false }
        let (subscribe, unsubscribe, client) = (hooks.subscribe, hooks.unsubscribe, self.clientInfo())
        let filters = requests.map { String(decoding: $0.filter, as: UTF8.self) }
        self.hold(for: hooks, access)
        self.ask(hooks, count: filters.count) { index in
            // What the hook made of the filter then it makes of it now. Whether it would still allow it does not matter.
            var subscription = Subscription(filter: filters[index], maximumQoS: .exactlyOnce)
            let verdict = try await unsubscribe?(filters[index], client) ?? .accept
            if verdict == .accept, !isKnown[index] { _ = try await subscribe?(&subscription, client) }
            return JudgedSubscription(verdict: verdict, subscription: subscription)
        } then: { connection, outcomes in
            connection.settle(outcomes, of: requests, packetID: packetID)
            connection.goOn(after: hooks, access)
        }
        return true
    }

    private func settle(
        _ outcomes: [HookSeries<JudgedSubscription>.Outcome],
        of requests: [UnsubscriptionRequest],
        packetID: UInt16
    ) {
        guard self.isOpen, let session = self.session else { return }
        var requests = requests
        for (index, outcome) in outcomes.enumerated() {
            switch outcome {
            case .failure(let failure):
                self.noteHookFailure("unsubscribing", failure.reason)
                requests[index].answer = .implementationSpecificError
            case .success(let judged):
                switch judged.verdict {
                case .accept: requests[index].filter = Array(judged.subscription.filter.utf8)
                case .drop: requests[index].answer = .success
                case .refuse(let reason): requests[index].answer = Self.reason(reason, in: .unsubAck)
                case .disconnect(let reason): return self.disconnect(reason, becauseOf: "unsubscription")
                }
            }
        }
        self.unsubscribe(session, from: requests, packetID: packetID)
    }
}

/// A filter with a hook's verdict, as the hook has left it.
private struct JudgedSubscription: Sendable {
    var verdict: SubscribeVerdict
    var subscription: Subscription
}
