import Synchronization

/// An authorizer's decisions so far. A topic without a decision is denied.
final class AnswerBox: Sendable {
    private let answers = Mutex<[TopicQuestion: Bool]>([:])

    subscript(question: TopicQuestion) -> Bool {
        get { self.answers.withLock { $0[question] ?? false } }
        set { self.answers.withLock { $0[question] = newValue } }
    }
}
