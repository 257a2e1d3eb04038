import Cluster
import DunlinControl
import LocalBroker
import NIOCore
import Synchronization

/// Keeps the outcome of a drain for the exit status, and for a `node drain` command that is polling for it.
final class HandoverResult: Sendable {
    private struct State {
        var handover: NodeLifecycle.Handover?
        var awaitedUntil: NIODeadline = .distantPast
    }

    /// How long a command that has stopped polling can delay the shutdown.
    private static let timeout: TimeAmount = .seconds(2)

    private let state: Mutex<State> = Mutex(State())

    var handover: NodeLifecycle.Handover? { self.state.withLock(\.handover) }

    func finish(_ handover: NodeLifecycle.Handover) {
        self.state.withLock { $0.handover = handover }
    }

    func report(of broker: Broker) async -> HandoverRequest.Response {
        let count = await broker.persistentSessionCount()
        return self.state.withLock { state in
            if let handover = state.handover {
                state.awaitedUntil = .distantPast
                return HandoverRequest.Response(sessions: handover.sessionsLeft, isOver: true)
            }
            if count > 0 || state.awaitedUntil != .distantPast { state.awaitedUntil = .now() + Self.timeout }
            return HandoverRequest.Response(sessions: count, isOver: false)
        }
    }

    func waitUntilReported() async {
        while !Task.isCancelled, .now() < self.state.withLock(\.awaitedUntil) {
            // The control socket must stay open for the next poll of `node drain`. The wait is limited, because the
            // command may have been killed. Cancellation ends the loop.
            try? await Task.sleep(for: .milliseconds(10))
        }
    }
}
