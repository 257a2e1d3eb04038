import NIOCore

/// One client's `TopicService` and its cached decisions about messages. Owned by the connection's event loop.
final class ServiceAccess {
    /// Gateways publish to hundreds of topics, and every miss costs a network round trip.
    static let answersMax: Int = 1024

    struct Answer {
        var isAllowed: Bool
        var until: NIODeadline
    }

    let topics: any TopicService
    private var answers: [TopicQuestion: Answer] = [:]

    init(_ topics: any TopicService) {
        self.topics = topics
    }

    func answer(to question: TopicQuestion, now: NIODeadline) -> Answer? {
        guard let answer: Answer = self.answers[question], now < answer.until else { return nil }
        return answer
    }

    func remember(_ answers: [TopicQuestion: Bool], until: NIODeadline) {
        guard self.topics.cacheSeconds > 0 else { return }
        for (question, isAllowed) in answers
        where question.kind != TopicQuestion.subscribe && question.topic.count <= TopicQuestion.rememberedBytesMax {
            // Evicting the oldest entry would miss every time for a client that cycles through more topics than fit.
            if self.answers.count >= Self.answersMax, self.answers[question] == nil,
                let evicted: TopicQuestion = self.answers.keys.randomElement()
            {
                self.answers[evicted] = nil
            }
            self.answers[question] = Answer(isAllowed: isAllowed, until: until)
        }
    }
}

@available(*, unavailable)
extension ServiceAccess: Sendable {}
