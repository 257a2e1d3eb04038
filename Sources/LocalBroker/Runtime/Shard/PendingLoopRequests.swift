import NIOCore
import Synchronization

/// Tracks the application's requests to event loops that have no response yet. Safe on any thread.
///
/// A loop that has been shut down runs no further tasks, so a request to it would never complete. When the broker
/// stops, all pending requests return nil, and so do all later ones.
final class PendingLoopRequests: Sendable {
    private struct State {
        var isClosed = false
        var lastNumber: UInt64 = 0
        /// By request number, a closure that completes the request with nil.
        var open: [UInt64: @Sendable () -> Void] = [:]
    }

    private let state = Mutex(State())

    /// Whether the broker has been stopped.
    var isClosed: Bool { self.state.withLock(\.isClosed) }

    /// Posts a request and waits for its response.
    ///
    /// - Parameter post: must make an event loop call `respond`, and must not call it directly.
    /// - Returns: nil if the broker has been stopped.
    func request<Response: Sendable>(
        _ post: (_ respond: @escaping @Sendable (Response) -> Void) -> Void
    ) async -> Response? {
        await withCheckedContinuation { (waiter: CheckedContinuation<Response?, Never>) in
            let isClosed = self.state.withLock { state in
                guard !state.isClosed else { return true }
                state.lastNumber += 1
                let number = state.lastNumber
                state.open[number] = { waiter.resume(returning: nil) }
                // Posting under the lock ensures that `close` has not run, so the loops still exist.
                post { respond in
                    if self.finish(number) { waiter.resume(returning: respond) }
                }
                return false
            }
            if isClosed { waiter.resume(returning: nil) }
        }
    }

    /// Removes a request. Returns false if it has already been completed.
    private func finish(_ number: UInt64) -> Bool {
        self.state.withLock { $0.open.removeValue(forKey: number) != nil }
    }

    /// Completes all pending requests with nil. The loops may be shut down afterwards.
    func close() {
        let open = self.state.withLock { state in
            state.isClosed = true
            defer { state.open = [:] }
            return state.open
        }
        for end in open.values { end() }
    }
}

extension Broker {
    /// Runs `body` on a shard's event loop, and returns its result.
    ///
    /// - Returns: nil if the broker has been stopped.
    func query<Response: Sendable>(_ shard: Int, _ body: @escaping @Sendable (Shard) -> Response) async -> Response? {
        await self.shared.query(shard, body)
    }
}

extension BrokerShared {
    /// See `Broker.query`.
    func query<Response: Sendable>(_ shard: Int, _ body: @escaping @Sendable (Shard) -> Response) async -> Response? {
        await self.requests.request { respond in self.mailboxes[shard].post(.command { respond(body($0)) }) }
    }
}
