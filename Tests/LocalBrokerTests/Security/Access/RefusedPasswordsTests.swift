import Testing

@testable import LocalBroker

struct RefusedPasswordsTests {
    @Test("a cached login refusal does not apply if the user, password, credential source or stored hash differs")
    func anEntryCoversOneUserPasswordSourceAndHash() {
        let refused = RefusedPasswords(capacity: 2)
        let cases: [(String, String, String?)] = [
            ("ann", "x", nil), ("bob", "x", nil), ("an", "nx", nil), ("ann", "x", "file"),
        ]
        let attempts = cases.map { refused.attempt(user: $0, password: Array($1.utf8), source: $2) }
        refused.insert(attempts[0], for: [])
        #expect(attempts.map { refused.contains($0, for: []) } == [true, false, false, false])
        #expect(!refused.contains(attempts[0], for: [.dummy]))
        for attempt in attempts { refused.insert(attempt, for: []) }
        #expect(attempts.map { refused.contains($0, for: []) } == [false, false, true, true])
    }
}
