import Synchronization

/// Delivers membership changes to all readers.
final class MemberFeed: Sendable {
    private struct State {
        var readers: [Int: AsyncStream<ClusterMemberEvent>.Continuation] = [:]
        var nextReader = 0
        var isOver = false
    }

    /// The maximum number of buffered events per reader. Beyond it, the oldest are dropped.
    private static let eventsMax = 10_000

    private let state = Mutex(State())

    func notify(_ event: ClusterMemberEvent) {
        let readers = self.state.withLock(\.readers)
        for reader in readers.values { reader.yield(event) }
    }

    /// The changes from now on.
    func events() -> AsyncStream<ClusterMemberEvent> {
        AsyncStream(bufferingPolicy: .bufferingNewest(Self.eventsMax)) { continuation in
            let number = self.state.withLock { state -> Int? in
                guard !state.isOver else { return nil }
                state.nextReader += 1
                state.readers[state.nextReader] = continuation
                return state.nextReader
            }
            guard let number else { return continuation.finish() }
            continuation.onTermination = { [weak self] _ in
                self?.state.withLock { $0.readers[number] = nil }
            }
        }
    }

    /// Ends all streams, because the node has stopped.
    func end() {
        let readers = self.state.withLock { state in
            state.isOver = true
            defer { state.readers = [:] }
            return state.readers
        }
        for reader in readers.values { reader.finish() }
    }
}
