import Synchronization

/// Queues durable transactions that the storage writer commits between its batches.
///
/// These transactions wait for neither the write delay nor replicas. The caller must repeat a failed transaction.
final class SeparateWrites: Sendable {
    struct Request: Sendable {
        var changes: [StorageChange]
        var continuation: CheckedContinuation<Void, any Error>
    }

    private static let closed: StorageError = .failed(reason: "the storage is closed")

    /// Nil once the writer has stopped.
    private let requests: Mutex<[Request]?> = Mutex([])

    func add(_ request: Request) {
        let isQueued: Bool = self.requests.withLock { requests in
            requests?.append(request)
            return requests != nil
        }
        if !isQueued { request.continuation.resume(throwing: Self.closed) }
    }

    func next() -> Request? {
        self.requests.withLock { $0?.isEmpty == false ? $0?.removeFirst() : nil }
    }

    /// Fails all queued and later requests.
    func close() {
        let remaining: [Request] = self.requests.withLock { $0.take() } ?? []
        for request in remaining { request.continuation.resume(throwing: Self.closed) }
    }
}
