import Dispatch

/// File operations that must not hold up the alerts, which have to report a disk that does not respond.
enum BlockingWork {
    /// Runs `body` on a thread that may block, and returns when it is done or the time is over.
    static func run(
        on queue: DispatchQueue,
        waiting time: DispatchTimeInterval,
        _ body: @escaping @Sendable () -> Void
    ) async {
        let done = AsyncStream.makeStream(of: Never.self)
        queue.async {
            body()
            done.continuation.finish()
        }
        DispatchQueue.global().asyncAfter(deadline: .now() + time) { done.continuation.finish() }
        for await _ in done.stream {}
    }
}
