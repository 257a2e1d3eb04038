import NIOCore

/// Asks the application's authorizer and then the topic service about one client's topics. Both must allow a topic.
struct TopicAuthorization: Sendable {
    /// How many requests to the service run at a time. They run concurrently because all filters of a packet or session
    /// share one timeout.
    private static let concurrency: Int = 16

    var authorizer: (any Authorizer)?
    var service: (any TopicService)?
    var clientID: String
    var userName: String?
    var isSparkplugAware: Bool = false

    func cacheTime(authorizerSeconds: Int) -> TimeAmount {
        var seconds: Int = self.service?.cacheSeconds ?? authorizerSeconds
        if self.authorizer != nil { seconds = min(seconds, authorizerSeconds) }
        return .seconds(Int64(max(0, seconds)))
    }

    /// - Returns: whether every topic was decided.
    func query(_ checks: [TopicCheck], into results: AuthorizationResults) async -> Bool {
        var remaining: [TopicCheck] = []
        for check in checks where !Task.isCancelled {
            let request: AuthorizationRequest = self.original(check).request(
                clientID: self.clientID,
                userName: self.userName
            )
            let isAllowed: Bool = await self.authorizer?.authorize(request) != .deny
            if isAllowed, self.service != nil {
                remaining.append(check)
            } else {
                results[check] = isAllowed
            }
        }
        guard let service: any TopicService = self.service else { return !Task.isCancelled }
        guard let decided: [TopicCheck: Bool] = await self.query(service, remaining) else { return false }
        for (check, isAllowed) in decided { results[check] = isAllowed }
        return !Task.isCancelled
    }

    /// - Returns: nil if the service is unavailable.
    private func query(_ service: any TopicService, _ checks: [TopicCheck]) async -> [TopicCheck: Bool]? {
        await withTaskGroup(of: (TopicCheck, TopicDecision).self) { group -> [TopicCheck: Bool]? in
            var waiting: ArraySlice<TopicCheck> = checks[...]
            var running: Int = 0
            var decided: [TopicCheck: Bool] = [:]
            while true {
                while running < Self.concurrency, let check: TopicCheck = waiting.popFirst() {
                    group.addTask { (check, await service.authorize(self.request(self.original(check)))) }
                    running += 1
                }
                guard let (check, decision) = await group.next() else { return decided }
                running -= 1
                guard decision != .unavailable, !Task.isCancelled else {
                    group.cancelAll()
                    return nil
                }
                // A packet can repeat a filter with another QoS. The filter is allowed only if every occurrence is.
                decided[check] = decision == .allowed && decided[check] != false
            }
        }
    }

    /// A subscription to Sparkplug certificates needs the permission for their original topics.
    private func original(_ check: TopicCheck) -> TopicCheck {
        var check = check
        if self.isSparkplugAware, let topic = Sparkplug.original(of: TopicRules.matchingPart(of: check.topic)) {
            check.topic = topic
        }
        return check
    }

    private func request(_ check: TopicCheck) -> TopicRequest {
        let isSubscription: Bool = check.kind == TopicCheck.subscribe
        return TopicRequest(
            isSubscription: isSubscription,
            topic: String(decoding: check.topic, as: UTF8.self),
            qos: isSubscription ? check.subscriptionQoS : check.kind & 3,
            retain: check.kind & 4 != 0,
            clientID: self.clientID,
            userName: self.userName
        )
    }
}
