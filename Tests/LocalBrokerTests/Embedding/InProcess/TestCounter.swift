import Synchronization

/// A counter that concurrent tasks can increment.
final class TestCounter: Sendable {
    private let state = Atomic(0)

    var count: Int { self.state.load(ordering: .relaxed) }

    func add() { self.state.add(1, ordering: .relaxed) }
}
