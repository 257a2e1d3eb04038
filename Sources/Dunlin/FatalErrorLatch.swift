import Logging
import ServiceLifecycle
import Synchronization

/// Records the first fatal error of a node.
final class FatalErrorLatch: Sendable {
    private struct State {
        var error: ClusterNodeError?
        /// Called at the first error, to end waits that can no longer succeed.
        var onError: [@Sendable () -> Void] = []
        var isOver = false
    }

    private let logger: Logger
    private let state = Mutex(State())
    /// A stream without elements that finishes at the first error, or when the node stops.
    private let errors = AsyncStream.makeStream(of: Never.self)

    init(logger: Logger) {
        self.logger = logger
    }

    /// The error that ends the node, if there is one.
    var error: ClusterNodeError? { self.state.withLock(\.error) }

    /// Ends the node with an error.
    func fail(_ error: ClusterNodeError) {
        let callbacks = self.state.withLock { state -> [@Sendable () -> Void]? in
            guard state.error == nil, !state.isOver else { return nil }
            state.error = error
            defer { state.onError = [] }
            return state.onError
        }
        guard let callbacks else { return }
        self.logger.error("fatal error; stopping this node: \(error)")
        for body in callbacks { body() }
        self.errors.continuation.finish()
    }

    /// Calls `body` at the first error, or now if there was one.
    func onError(_ body: @escaping @Sendable () -> Void) {
        let hasFailed = self.state.withLock { state in
            if state.error == nil { state.onError.append(body) }
            return state.error != nil
        }
        if hasFailed { body() }
    }

    /// Returns at the first error, when the node stops, or when the task is cancelled or shut down.
    func wait() async {
        for await _ in self.errors.stream.cancelOnGracefulShutdown() {}
    }

    /// Records that the node has stopped. Later errors are ignored.
    func end() {
        self.state.withLock { state in
            state.isOver = true
            state.onError = []
        }
        self.errors.continuation.finish()
    }
}
