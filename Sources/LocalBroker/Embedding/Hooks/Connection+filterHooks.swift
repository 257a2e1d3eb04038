import Logging
import NIOCore
import Protocol

/// Passes the filters of SUBSCRIBE and UNSUBSCRIBE to the application's hooks. The packet is acknowledged once each
/// filter has a decision, and the client's later packets wait until then.
extension Connection {
    // MARK: SUBSCRIBE

    var hasSubscribeHook: Bool {
        self.clientAccess.flatMap { self.hooks(of: $0)?.subscribe } != nil
    }

    /// Passes the filters of a SUBSCRIBE that the ACL allows to the hook.
    ///
    /// - Returns: false if the hook need not be called.
    func runHook(about requests: [SubscriptionRequest], _ packet: SubscribePacket) -> Bool {
        guard let access = self.clientAccess, let hooks = self.hooks(of: access), let hook = hooks.subscribe else {
            return false
        }
        // The limits are checked before the hook, and again for the filter that it returns.
        let intercepted = requests.indices.filter {
            requests[$0].reasonCode == nil && self.shard.isWithinLimits(topic: requests[$0].filter)
        }
        guard !intercepted.isEmpty else { return false }
        let client = self.clientInfo()
        let candidates = intercepted.map { requests[$0].subscription }
        self.hold(for: hooks, access)
        self.callHook(hooks, count: candidates.count) { index in
            var wanted = candidates[index]
            let verdict = try await hook(&wanted, client)
            return CheckedSubscription(verdict: verdict, subscription: wanted)
        } then: { connection, outcomes in
            connection.settle(intercepted, outcomes, of: requests, packet)
            connection.resumeInput(after: hooks, access)
        }
        return true
    }

    private func settle(
        _ intercepted: [Int],
        _ outcomes: [HookSeries<CheckedSubscription>.Outcome],
        of requests: [SubscriptionRequest],
        _ packet: SubscribePacket
    ) {
        guard self.isOpen, let session = self.session else { return }
        var requests = requests
        for (index, outcome) in zip(intercepted, outcomes) {
            switch outcome {
            case .failure(let failure):
                self.noteHookFailure("subscriptions", failure.reason)
                requests[index].reasonCode = .implementationSpecificError
            case .success(let checked):
                switch checked.verdict {
                case .accept: requests[index] = self.changed(checked.subscription)
                case .drop: requests[index].reasonCode = ReasonCode(granted: checked.subscription.maximumQoS)
                case .refuse(let reason):
                    self.shard.statistics.subscriptionsDenied += 1
                    requests[index].reasonCode = Self.reason(reason, in: .subAck)
                case .disconnect(let reason): return self.disconnect(reason, becauseOf: "subscription")
                }
            }
        }
        self.subscribe(session, to: requests, packet)
    }

    private func changed(_ subscription: Subscription) -> SubscriptionRequest {
        let request = SubscriptionRequest(subscription)
        if request.reasonCode != nil { self.noteHookFailure("subscriptions", "it produced an invalid topic filter") }
        return request
    }

    private func disconnect(_ reason: ReasonCode, becauseOf cause: String) {
        self.log(.info, "disconnecting client: requested by the \(cause) hook")
        self.disconnect(Self.reason(reason, in: .disconnect))
    }

    /// Makes the client's later packets wait for the hook.
    private func hold(for hooks: ClientHooks, _ access: ClientAccess) {
        hooks.isRunning = true
        self.authorization.checkNextMessage()
        access.isAuthorizing = true
        self.stall(for: hooks)
    }

    // MARK: UNSUBSCRIBE

    /// Passes the filters of an UNSUBSCRIBE to the hooks, which also resolves filters that the subscribe hook had
    /// rewritten.
    ///
    /// - Returns: false if no hook needs to be called.
    func runHook(about requests: [UnsubscriptionRequest], packetID: UInt16, _ session: Session) -> Bool {
        guard let access = self.clientAccess, let hooks = self.hooks(of: access) else { return false }
        let isKnown = requests.map { session.state.subscriptions[FilterKey($0.filter)] != nil }
        guard hooks.unsubscribe != nil || hooks.subscribe != nil && isKnown.contains(false) else { return false }
        let (subscribe, unsubscribe, client) = (hooks.subscribe, hooks.unsubscribe, self.clientInfo())
        let filters = requests.map { String(decoding: $0.filter, as: UTF8.self) }
        self.hold(for: hooks, access)
        self.callHook(hooks, count: filters.count) { index in
            // The subscribe hook is called only to rewrite the filter as it did for SUBSCRIBE. Its verdict is ignored.
            var subscription = Subscription(filter: filters[index], maximumQoS: .exactlyOnce)
            let verdict = try await unsubscribe?(filters[index], client) ?? .accept
            if verdict == .accept, !isKnown[index] { _ = try await subscribe?(&subscription, client) }
            return CheckedSubscription(verdict: verdict, subscription: subscription)
        } then: { connection, outcomes in
            connection.settle(outcomes, of: requests, packetID: packetID)
            connection.resumeInput(after: hooks, access)
        }
        return true
    }

    private func settle(
        _ outcomes: [HookSeries<CheckedSubscription>.Outcome],
        of requests: [UnsubscriptionRequest],
        packetID: UInt16
    ) {
        guard self.isOpen, let session = self.session else { return }
        var requests = requests
        for (index, outcome) in outcomes.enumerated() {
            switch outcome {
            case .failure(let failure):
                self.noteHookFailure("unsubscribing", failure.reason)
                requests[index].reasonCode = .implementationSpecificError
            case .success(let checked):
                switch checked.verdict {
                case .accept: requests[index].filter = Array(checked.subscription.filter.utf8)
                case .drop: requests[index].reasonCode = .success
                case .refuse(let reason): requests[index].reasonCode = Self.reason(reason, in: .unsubAck)
                case .disconnect(let reason): return self.disconnect(reason, becauseOf: "unsubscription")
                }
            }
        }
        self.unsubscribe(session, from: requests, packetID: packetID)
    }
}

/// A hook's decision, and the subscription with the hook's changes.
private struct CheckedSubscription: Sendable {
    var verdict: SubscribeVerdict
    var subscription: Subscription
}
