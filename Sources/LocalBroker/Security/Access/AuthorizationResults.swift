import Synchronization

/// An authorizer's decisions so far. A topic without a decision is denied.
final class AuthorizationResults: Sendable {
    private let results = Mutex<[TopicCheck: Bool]>([:])

    subscript(check: TopicCheck) -> Bool {
        get { self.results.withLock { $0[check] ?? false } }
        set { self.results.withLock { $0[check] = newValue } }
    }
}
