import NIOCore
import Synchronization

/// Runs a task and delivers its result on an event loop, unless it was cancelled.
///
/// A name lookup cannot be interrupted and can outlast the broker, whose event loops must not be used after shutdown.
final class BackgroundWork<Value: Sendable>: Sendable {
    let result: EventLoopFuture<Value>
    private let promise: Mutex<EventLoopPromise<Value>?>

    init(on eventLoop: any EventLoop, _ body: @escaping @Sendable () async throws -> Value) {
        let promise: EventLoopPromise<Value> = eventLoop.makePromise()
        self.result = promise.futureResult
        self.promise = Mutex(promise)
        Task {
            do {
                self.complete(.success(try await body()))
            } catch {
                self.complete(.failure(error))
            }
        }
    }

    /// Fails the result unless the task has finished. Must be called on the event loop.
    func cancel() {
        let promise: EventLoopPromise<Value>? = self.promise.withLock { $0.take() }
        promise?.fail(CancellationError())
    }

    private func complete(_ outcome: Result<Value, any Error>) {
        // Scheduling under the lock ensures that nothing is scheduled after `cancel()` has returned.
        self.promise.withLock { pending in
            guard let promise: EventLoopPromise<Value> = pending.take() else { return }
            self.result.eventLoop.execute { promise.completeWith(outcome) }
        }
    }
}
