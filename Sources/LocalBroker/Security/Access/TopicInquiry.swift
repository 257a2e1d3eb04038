import NIOCore

/// Asks the application's authorizer and then the topic service about one client's topics. Both must allow a topic.
struct TopicInquiry: Sendable {
    /// All filters of a packet or session share one timeout, so the service is asked about several at a time.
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
    func ask(_ questions: [TopicQuestion], into answers: AnswerBox) async -> Bool {
        var remaining: [TopicQuestion] = []
        for question in questions where !Task.isCancelled {
            let request: AuthorizationRequest = self.original(question).request(
                clientID: self.clientID,
                userName: self.userName
            )
            let isAllowed: Bool = await self.authorizer?.authorize(request) != .deny
            if isAllowed, self.service != nil {
                remaining.append(question)
            } else {
                answers[question] = isAllowed
            }
        }
        guard let service: any TopicService = self.service else { return !Task.isCancelled }
        guard let decided: [TopicQuestion: Bool] = await self.ask(service, remaining) else { return false }
        for (question, isAllowed) in decided { answers[question] = isAllowed }
        return !Task.isCancelled
    }

    /// - Returns: nil if the service is unavailable.
    private func ask(_ service: any TopicService, _ questions: [TopicQuestion]) async -> [TopicQuestion: Bool]? {
        await withTaskGroup(of: (TopicQuestion, TopicDecision).self) { group -> [TopicQuestion: Bool]? in
            var waiting: ArraySlice<TopicQuestion> = questions[...]
            var running: Int = 0
            var decided: [TopicQuestion: Bool] = [:]
            while true {
                while running < Self.concurrency, let question: TopicQuestion = waiting.popFirst() {
                    group.addTask { (question, await service.authorize(self.request(self.original(question)))) }
                    running += 1
                }
                guard let (question, decision) = await group.next() else { return decided }
                running -= 1
                guard decision != .unavailable, !Task.isCancelled else {
                    group.cancelAll()
                    return nil
                }
                // A packet can repeat a filter with another QoS.
                decided[question] = decision == .allowed && decided[question] != false
            }
        }
    }

    /// A subscription to Sparkplug certificates needs the permission for their original topics.
    private func original(_ question: TopicQuestion) -> TopicQuestion {
        var question = question
        if self.isSparkplugAware, let topic = Sparkplug.original(of: TopicRules.matchingPart(of: question.topic)) {
            question.topic = topic
        }
        return question
    }

    private func request(_ question: TopicQuestion) -> TopicRequest {
        let isSubscription: Bool = question.kind == TopicQuestion.subscribe
        return TopicRequest(
            isSubscription: isSubscription,
            topic: String(decoding: question.topic, as: UTF8.self),
            qos: isSubscription ? question.subscriptionQoS : question.kind & 3,
            retain: question.kind & 4 != 0,
            clientID: self.clientID,
            userName: self.userName
        )
    }
}
