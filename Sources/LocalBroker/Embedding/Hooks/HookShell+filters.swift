import Logging
import NIOCore
import Protocol

/// Passes the filters of SUBSCRIBE and UNSUBSCRIBE to the application's hooks. The packet is acknowledged once each
/// filter has a decision, and the client's later packets wait until then.
extension HookShell {
    // MARK: SUBSCRIBE

    /// Passes the filters of a SUBSCRIBE that the ACL allows to the hook.
    ///
    /// - Returns: false if the hook need not be called.
    func runHook(about requests: [SubscriptionRequest], _ packet: SubscribePacket) -> Bool {
        guard let hook = self.hooks.subscribe else { return false }
        // The limits are checked before the hook, and again for the filter that it returns.
        let intercepted = requests.indices.filter {
            requests[$0].reasonCode == nil && self.shard.isWithinLimits(topic: requests[$0].filter)
        }
        guard !intercepted.isEmpty else { return false }
        let client = self.connection.clientInfo()
        let candidates = intercepted.map { requests[$0].subscription }
        self.hold()
        self.callHook(count: candidates.count) { index in
            var wanted = candidates[index]
            let verdict = try await hook(&wanted, client)
            return CheckedSubscription(verdict: verdict, subscription: wanted)
        } then: { outcomes in
            self.settle(intercepted, outcomes, of: requests, packet)
            self.resumeInput()
        }
        return true
    }

    private func settle(
        _ intercepted: [Int],
        _ outcomes: [HookSeries<CheckedSubscription>.Outcome],
        of requests: [SubscriptionRequest],
        _ packet: SubscribePacket
    ) {
        guard self.connection.isOpen, let session = self.connection.session else { return }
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
                case .disconnect(let reason): return self.end(reason, becauseOf: "subscription")
                }
            }
        }
        self.connection.subscribe(session, to: requests, packet)
    }

    private func changed(_ subscription: Subscription) -> SubscriptionRequest {
        let request = SubscriptionRequest(subscription)
        if request.reasonCode != nil { self.noteHookFailure("subscriptions", "it produced an invalid topic filter") }
        return request
    }

    private func end(_ reason: ReasonCode, becauseOf cause: String) {
        self.connection.log(.info, "disconnecting client: requested by the \(cause) hook")
        self.connection.disconnect(Self.reason(reason, in: .disconnect))
    }

    // MARK: UNSUBSCRIBE

    /// Passes the filters of an UNSUBSCRIBE to the hooks, which also resolves filters that the subscribe hook had
    /// rewritten.
    ///
    /// - Returns: false if no hook needs to be called.
    func runHook(about requests: [UnsubscriptionRequest], packetID: UInt16, _ session: Session) -> Bool {
        let isKnown = requests.map { session.state.subscriptions[FilterKey($0.filter)] != nil }
        guard self.hooks.unsubscribe != nil || self.hooks.subscribe != nil && isKnown.contains(false) else {
            return false
        }
        let (subscribe, unsubscribe, client) = (
            self.hooks.subscribe, self.hooks.unsubscribe, self.connection.clientInfo()
        )
        let filters = requests.map { String(decoding: $0.filter, as: UTF8.self) }
        self.hold()
        self.callHook(count: filters.count) { index in
            // The subscribe hook is called only to rewrite the filter as it did for SUBSCRIBE. Its verdict is ignored.
            var subscription = Subscription(filter: filters[index], maximumQoS: .exactlyOnce)
            let verdict = try await unsubscribe?(filters[index], client) ?? .accept
            if verdict == .accept, !isKnown[index] { _ = try await subscribe?(&subscription, client) }
            return CheckedSubscription(verdict: verdict, subscription: subscription)
        } then: { outcomes in
            self.settle(outcomes, of: requests, packetID: packetID)
            self.resumeInput()
        }
        return true
    }

    private func settle(
        _ outcomes: [HookSeries<CheckedSubscription>.Outcome],
        of requests: [UnsubscriptionRequest],
        packetID: UInt16
    ) {
        guard self.connection.isOpen, let session = self.connection.session else { return }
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
                case .disconnect(let reason): return self.end(reason, becauseOf: "unsubscription")
                }
            }
        }
        self.connection.unsubscribe(session, from: requests, packetID: packetID)
    }
}

/// A hook's decision, and the subscription with the hook's changes.
private struct CheckedSubscription: Sendable {
    var verdict: SubscribeVerdict
    var subscription: Subscription
}
